"""Takes a lock and joins a group with OpenStack's tooz. tooz_client.lua kills the leader in the middle."""
import os
import sys
import time

from tooz import coordination


def start(member):
    coordinator = coordination.get_coordinator(f"consul://{sys.argv[1]}?ttl=3600", member)
    coordinator.start()
    return coordinator


first, second = start(b"first"), start(b"second")
lock = first.get_lock(b"paint")
assert lock.acquire(blocking=False)
first.create_group(b"painters").get()
first.join_group(b"painters").get()

print("holding the lock", flush=True)
while not os.path.exists("replaced"):
    time.sleep(0.02)

assert not second.get_lock(b"paint").acquire(blocking=False)
second.join_group(b"painters").get()
assert set(second.get_members(b"painters").get()) == {b"first", b"second"}
assert lock.release()
assert second.get_lock(b"paint").acquire(blocking=False)
first.stop()
second.stop()
print("done", flush=True)
