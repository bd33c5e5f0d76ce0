"""Uses keys, transactions, leases, a lock and watches through etcd3gw. etcd_client.lua kills the leader in the middle.

An election can interrupt any request. So each step can be repeated, and is repeated after a timeout or "no leader".
"""
import base64
import os
import sys
import time

import etcd3gw
from etcd3gw.exceptions import ConnectionFailedError, ConnectionTimeoutError

BYTES = bytes(range(256))


def retry(call, *args, **options):
    for _ in range(100):
        try:
            return call(*args, **options)
        except (ConnectionFailedError, ConnectionTimeoutError) as error:
            print("retry:", error.detail_text, file=sys.stderr)
            time.sleep(0.1)
    sys.exit("the server stays unavailable")


def encode(text):
    return base64.b64encode(text.encode()).decode()


def next_change(events):
    event = next(events)
    return event.get("type", "PUT"), event["kv"]["key"], event["kv"].get("value")


def use(c, events):
    members = retry(c.members)
    assert sorted(member["name"] for member in members) == ["n1", "n2", "n3"]
    assert retry(c.status)["leader"] in [member["ID"] for member in members]
    retry(c.put, "/app/bytes", BYTES)
    retry(c.create, "/app/config/colour", "red")  # a repeated attempt returns False
    assert not retry(c.create, "/app/config/colour", "blue")
    lease = retry(c.lease, 3600)
    retry(c.create, "/app/config/owner", "me", lease)
    first, second = c.lock("job", 3600), c.lock("job", 3600)
    retry(first.acquire)
    assert next_change(events) == ("PUT", b"/app/config/colour", b"red")
    assert next_change(events) == ("PUT", b"/app/config/owner", b"me")

    print("holding the lock", flush=True)
    while not os.path.exists("killed"):
        time.sleep(0.02)

    assert retry(first.refresh) == 3600
    assert not retry(second.acquire)
    assert retry(first.is_acquired)
    retry(first.release)
    retry(second.acquire)
    assert retry(second.is_acquired) and not retry(first.is_acquired)

    assert retry(c.get, "/app/bytes") == [BYTES]
    retry(c.replace, "/app/config/colour", "red", "green")
    assert not retry(c.replace, "/app/config/colour", "red", "blue")
    assert next_change(events) == ("PUT", b"/app/config/colour", b"green")
    newest_first = retry(c.get_prefix, "/app/", sort_order="descend", sort_target="mod")
    assert [value for value, _ in newest_first] == [b"green", b"me", BYTES]
    created = newest_first[0][1]["create_revision"]
    assert retry(c.get, "/app/config/colour", revision=created) == [b"red"]
    assert c.watch_once("/app/config/colour", start_revision=created)["kv"]["value"] == b"red"

    result = retry(c.transaction, {
        "compare": [{"key": encode("/app/config/colour"), "target": "VERSION", "result": "EQUAL", "version": 2}],
        "success": [{"request_put": {"key": encode("/app/state"), "value": encode("painted")}},
                    {"request_range": {"key": encode("/app/state")}}],
    })
    assert result["responses"][1]["response_range"]["kvs"][0]["value"] == encode("painted")

    assert 3000 < retry(lease.ttl) <= 3600
    assert retry(lease.keys) == [b"/app/config/owner"]
    retry(lambda: lease.ttl() == -1 or lease.revoke())
    assert next_change(events) == ("DELETE", b"/app/config/owner", None)
    assert retry(lease.refresh) == -1

    retry(c.create, "/app/config/guest", "you", retry(c.lease, 10))
    assert next_change(events) == ("PUT", b"/app/config/guest", b"you")
    assert next_change(events) == ("DELETE", b"/app/config/guest", None)  # the lease has expired

    retry(c.delete_prefix, "/app/config/")
    assert next_change(events) == ("DELETE", b"/app/config/colour", None)
    assert not retry(c.delete, "/app/config/colour")


client = etcd3gw.client(*sys.argv[1].split(":"))
changes, cancel = client.watch_prefix("/app/config/")
try:
    use(client, changes)
finally:
    cancel()
print("done", flush=True)
