"""Mistake: after an error, the whole read-modify-write starts again, although the write may have been applied.

Fix: repeat the write itself, with the same Idempotency-Key, until its outcome is known.
"""
import kv


def write_once(address: str, value: dict[str, str], condition: dict[str, str]) -> bool:
    try:
        return kv.send(address, "PUT", "/kv/count", value, condition).status == 200
    except kv.NO_RESPONSE:
        return False


def increment() -> None:
    for address in kv.nodes():
        old = kv.call("GET", "/kv/count")
        value, condition = {"value": str(int(old["value"]) + 1)}, {"If-Match": f'"{old["modified"]}"'}
        if kv.call("PUT", "/kv/count", value, condition)["ok"] if kv.FIXED else write_once(address, value, condition):
            return


kv.call("PUT", "/kv/count", {"value": "0"})
for _ in range(3):
    increment()
count = kv.call("GET", "/kv/count")["value"]
assert count == "3", f"three increments gave {count}"
