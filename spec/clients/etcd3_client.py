"""Uses Debian's python3-etcd3 at HOST:PORT. etcd_client.lua kills the leader, and then creates the file `killed`."""
import os
import sys
import time

import etcd3

client = etcd3.client(*sys.argv[1].split(":"))
events, cancel = client.watch_prefix("/app/")
lease = client.lease(60)
client.put("/app/colour", "red", lease=lease)
client.put("/app/state", "bare")
with client.lock("paint") as lock:
    print("holding the lock", flush=True)
    while not os.path.exists("killed"):
        time.sleep(0.05)
    assert [value for value, _ in client.get_prefix("/app/")] == [b"red", b"bare"]
    assert lock.is_acquired()
    assert lease.refresh()[0].TTL == 60
    assert client.replace("/app/state", "bare", "painted")
    assert not client.replace("/app/state", "bare", "twice")
assert not lock.is_acquired()
assert list(lease.keys) == [b"/app/colour"]
lease.revoke()
assert [next(events).value for _ in range(3)] == [b"red", b"bare", b"painted"]
assert isinstance(next(events), etcd3.events.DeleteEvent)
cancel()
assert client.status().leader.name in [member.name for member in client.members]
print("done")
