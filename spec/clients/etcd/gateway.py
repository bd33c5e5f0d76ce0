"""A transport of compare.py: etcd's JSON gateway.

Messages are dictionaries in the JSON form of protobuf. An error is a dictionary with `code` and `message`.
"""
import http.client
import json

TIMEOUT_S = 60
PATHS = {
    "Range": "kv/range", "Put": "kv/put", "DeleteRange": "kv/deleterange", "Txn": "kv/txn", "Compact": "kv/compaction",
    "LeaseGrant": "lease/grant", "LeaseRevoke": "lease/revoke", "LeaseKeepAlive": "lease/keepalive",
    "LeaseTimeToLive": "lease/timetolive", "LeaseLeases": "lease/leases",
}
# etcd discards the unread part of a body when its response begins. These spaces enlarge its read buffer, so that it
# reads the following 2,000 bytes together with the first request.
PADDING = " " * 1540


class Gateway:
    def __init__(self, address):
        self.address = address
        self.connection = http.client.HTTPConnection(address, timeout=TIMEOUT_S)

    def call(self, method, request):
        """Returns the response or the error."""
        self.connection.request("POST", "/v3/" + PATHS[method], json.dumps(request))
        response = self.connection.getresponse()
        body = json.load(response)
        if response.status != 200:
            return {**body, "status": response.status}
        return body["result"] if method == "LeaseKeepAlive" else body

    def watch(self, requests):
        """Sends the requests on one stream, and yields its responses. Closing the generator closes the stream."""
        connection = http.client.HTTPConnection(self.address, timeout=TIMEOUT_S)
        try:
            connection.request("POST", "/v3/watch", PADDING + "".join(map(json.dumps, requests)))
            for line in connection.getresponse():
                message = json.loads(line)
                if "result" not in message:
                    raise ConnectionError(message)
                yield message["result"]
        finally:
            connection.close()
