"""Reads all keys with a prefix, for interfaces.lua: with the client, or by parsing the pages of plain HTTP requests.

    python3 scan.py client|http HOST:PORT PREFIX EXPECTED_KEYS value|data
"""
import http.client
import json
import sys
from urllib.parse import urlencode

way, address, prefix, expected, field = sys.argv[1:]
count = 0
if way == "client":
    from kvclient import Client
    for entry in Client(address).scan(prefix):
        count += getattr(entry, field) is not None
else:
    connection, query = http.client.HTTPConnection(address), {"prefix": prefix, "limit": 10000}
    while query.get("after") != "":
        connection.request("GET", "/kv?" + urlencode(query))
        page = json.loads(connection.getresponse().read())
        count, query["after"] = count + len(page["entries"]), page["next"]
if count != int(expected):
    sys.exit(f"expected {expected} keys, got {count}")
