"""Mistake: the holder of a lock writes without checking, in the same step, that it still holds the lock.

Fix: write in a transaction whose condition is that the lock still names this holder.
"""
import threading
import time

import kv


def deposit(name: str) -> None:
    while True:
        lock = kv.call("PUT", "/kv/lock", {"value": name, "ttl": "5s"}, {"If-None-Match": "*"})
        if not lock["ok"]:
            time.sleep(0.05)
            continue
        balance = int(kv.call("GET", "/kv/balance")["value"])
        fence = [{"key": "lock", "value": name}] if kv.FIXED else []
        written = kv.call("POST", "/txn", {"if": fence, "then": [{"put": "balance", "value": str(balance + 10)}]})
        kv.call("DELETE", f"/leases/{lock['lease']}")
        if written["ok"]:
            return


kv.call("PUT", "/kv/balance", {"value": "0"})
workers = [threading.Thread(target=deposit, args=(name,)) for name in ("alice", "bob")]
for worker in workers:
    worker.start()
for worker in workers:
    worker.join()
total = kv.call("GET", "/kv/balance")["value"]
assert total == "20", f"two deposits of 10 gave {total}"
