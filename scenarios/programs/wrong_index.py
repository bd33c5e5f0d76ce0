"""Mistake: a watch that breaks resumes at the cluster's current index, and so misses the changes in between.

Fix: resume after the index of the last event.
"""
import json
import threading

import kv

JOBS = [f"jobs/{number}" for number in range(4)]
seen: list[str] = []


def follow(after: int) -> None:
    for address in kv.nodes():
        try:
            for line in kv.send(address, "GET", f"/watch?prefix=jobs/&after={after}", None,
                                {"Accept": "text/event-stream"}):
                event = json.loads(line[len("data:"):]) if line.startswith(b"data:") else {}
                seen.extend(change["key"] for change in event.get("changes", []))
                after = event.get("index", after)
                if JOBS[-1] in seen:
                    return
        except kv.NO_RESPONSE:
            pass
        if not kv.FIXED:
            after = kv.call("GET", "/kv?prefix=jobs/&limit=1")["raft_index"]


watcher = threading.Thread(target=follow, args=(kv.call("GET", "/kv?prefix=jobs/")["raft_index"],), daemon=True)
watcher.start()
for job in JOBS:
    kv.call("PUT", f"/kv/{job}", {"value": "new"})
watcher.join(None if kv.FIXED else 2)
assert seen == JOBS, f"the watcher saw {seen}"
