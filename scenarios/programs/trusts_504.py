"""Mistake: an order that gets 504 is reported as failed, although it may have been stored.

Fix: repeat the write with the same Idempotency-Key until its outcome is known.
"""
import kv

confirmed = []
for order in ("orders/a", "orders/b"):
    if kv.call("PUT", f"/kv/{order}", {"value": "one book"}, final=() if kv.FIXED else (504,))["ok"]:
        confirmed.append(order)
stored = [entry["key"] for entry in kv.call("GET", "/kv?prefix=orders/")["entries"]]
assert stored == confirmed, f"the shop ships {stored}, but has confirmed {confirmed}"
