"""Uses keys, a lock and a blocking read through python-consul. python_client.lua kills the leader in the middle.

An election can interrupt any request. So each step can be repeated, and is repeated after a status of 500
or more, or a broken connection.
"""
import os
import threading
import time

import consul
import requests

BYTES = bytes(range(256))
FLAGS = 2**64 - 1


def retry(call, *args, **options):
    while True:
        try:
            return call(*args, **options)
        except (consul.ConsulException, requests.ConnectionError) as error:
            if isinstance(error, consul.ConsulException) and not str(error).startswith("5"):
                raise
            print("retry:", error, flush=True)
            time.sleep(0.1)


def entry(key):
    return retry(c.kv.get, key)[1]


def next_value(key, index):
    """Waits for the next version of a key, on a connection of its own."""
    watcher = consul.Consul()
    while True:
        new_index, found = retry(watcher.kv.get, key, index=index)
        if new_index != index:
            return found["Value"]


c = consul.Consul()
assert retry(c.kv.put, "app/bytes", BYTES, flags=FLAGS)
assert retry(c.kv.put, "app/config/colour", "red")
first, second = (retry(c.session.create, ttl=3600, lock_delay=0) for _ in range(2))
assert retry(c.kv.put, "app/lock", "first", acquire=first)
red = entry("app/config/colour")["ModifyIndex"]
seen = []
watch = threading.Thread(target=lambda: seen.append(next_value("app/config/colour", str(red))), daemon=True)
watch.start()

print("holding the lock", flush=True)
while not os.path.exists("killed"):
    time.sleep(0.02)

assert retry(c.session.renew, first)["ID"] == first
assert not retry(c.kv.put, "app/lock", "second", acquire=second)
assert entry("app/lock")["Session"] == first
assert (entry("app/bytes")["Value"], entry("app/bytes")["Flags"]) == (BYTES, FLAGS)

retry(c.kv.put, "app/config/colour", "green", cas=red)  # a repeated attempt returns False
assert not retry(c.kv.put, "app/config/colour", "blue", cas=red)
watch.join()
assert seen == [b"green"]

assert retry(c.session.destroy, first)
assert retry(c.kv.put, "app/lock", "second", acquire=second)
assert retry(c.kv.get, "app/", keys=True, separator="/")[1] == ["app/bytes", "app/config/", "app/lock"]
assert retry(c.kv.delete, "app/config/", recurse=True)
assert entry("app/config/colour") is None
print("done", flush=True)
