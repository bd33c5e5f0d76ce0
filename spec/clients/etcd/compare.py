"""Sends the same random calls to etcd and to kvserver, and compares the responses, the errors and the events.

    python3 spec/clients/etcd/compare.py ETCD KVSERVER [CALLS [SEED [json|grpc]]]

ETCD and KVSERVER are HOST:PORT of new servers: all keys are overwritten or deleted. etcd_client.lua starts both.

The servers have different revisions and lease ids. A write pairs two revisions, and a grant pairs two ids. Requests are
translated to kvserver's numbers, and its responses back to those of etcd. A number without a partner is a difference.
"""
import collections
import json
import sys

import differences
from calls import FUTURE, KEYS, Calls, contains, encode
from channel import Channel
from gateway import Gateway

TRANSPORTS = {"json": Gateway, "grpc": Channel}
STREAMS_MAX = 8
PROGRESS_ID = "-1"
EVERYTHING = {"key": encode(b"\0"), "range_end": encode(b"\0")}


class Difference(Exception):
    def __init__(self, what, **messages):
        lines = [f"{name:9}{json.dumps(message, sort_keys=True)}" for name, message in messages.items()]
        super().__init__("\n".join([what, *lines]))


def rewrite(message, change, name=""):
    """Returns a copy in which `change(name, value)` has replaced each scalar."""
    if isinstance(message, dict):
        return {field: rewrite(value, change, field) for field, value in message.items()}
    if isinstance(message, list):
        return [rewrite(item, change, name) for item in message]
    return change(name, message)


def normalize(response):
    """Removes what differs between two etcd servers as well: their identity, the time, and the order of sets."""
    response = rewrite(response, lambda name, value: name in ("cluster_id", "member_id", "raft_term") or value)
    if "grantedTTL" in response:
        response["TTL"] = 0 <= int(response["grantedTTL"]) - int(response["TTL"]) < 3600
    for name in ("keys", "leases"):
        response.get(name, []).sort(key=str)
    return response


class Stream:
    """The responses of one server's stream, by watch id. The order between watches, and the batches, may differ."""

    def __init__(self, server, requests, translate):
        self.requests = requests
        self.responses = server.watch(requests)
        self.translate = translate
        self.created = []
        self.watches = collections.defaultdict(list)
        creations = sum("create_request" in request for request in requests)
        while len(self.created) < creations:
            self.read()

    def take_progress(self):
        while not self.watches[PROGRESS_ID]:
            self.read()
        return self.watches[PROGRESS_ID].pop(0)

    def read(self):
        try:
            response = normalize(self.translate(next(self.responses)))
        except (OSError, StopIteration) as error:
            raise Difference(f"a stream lacks a response: {error!r}", request=self.requests, received=self.watches)
        log = self.created if "created" in response else self.watches[response.get("watch_id", "0")]
        revisions = collections.defaultdict(list)
        for event in response.get("events", []):
            revisions[event["kv"]["mod_revision"]].append(event)
        log += [{"revision": revision, "events": events} for revision, events in revisions.items()] or [response]

    def read_until(self, watch_id, revision):
        """Reads until the watch has the events of a revision, or has ended."""
        log = self.watches[watch_id]
        while not log or not ("canceled" in log[-1] or log[-1].get("revision") == str(revision)):
            self.read()

    def take(self):
        watches = {watch_id: log[:] for watch_id, log in self.watches.items() if log}
        for log in self.watches.values():
            log[:] = [response for response in log if "canceled" in response]
        return watches


class Comparison:
    def __init__(self, etcd, kvserver, seed):
        self.etcd, self.kvserver = etcd, kvserver
        self.calls = Calls(seed)
        self.ours = {"revision": {}, "lease": {}}  # kvserver's numbers by those of etcd
        self.theirs = {"revision": {}, "lease": {}}  # the inverse
        self.streams = []
        self.counts = collections.Counter()

    def pair(self, kind, theirs, ours):
        if self.theirs[kind].setdefault(str(ours), str(theirs)) != str(theirs):
            raise Difference(f"kvserver has used a {kind} twice", etcd=theirs, kvserver=ours)
        self.ours[kind][int(theirs)] = int(ours)

    def to_kvserver(self, request, method):
        revisions = self.ours["revision"]

        def change(name, value):
            if name in ("lease", "ID"):
                return self.ours["lease"].get(value, value)
            if not name.endswith("revision") or value <= 0 or value == FUTURE:
                return value
            if value > self.calls.revision:
                # The next revision of kvserver can come after a gap, and an upper bound must include it.
                return FUTURE if name.startswith("max_") else revisions[self.calls.revision] + 1
            # kvserver's revisions have gaps. A number in a gap must work like its neighbour.
            fraction = self.calls.random()
            if name == "revision" and method != "Compact" and value < self.calls.revision:
                return revisions[value] + int(fraction * (revisions[value + 1] - revisions[value]))
            if name == "start_revision" and value > self.calls.mark:
                return revisions[value] - int(fraction * (revisions[value] - revisions[value - 1]))
            return revisions[value]
        return rewrite(request, change)

    def from_kvserver(self, response):
        def change(name, value):
            kind = "lease" if name in ("lease", "ID") else "revision" if name.endswith("revision") else None
            if not kind or value in ("-1", str(FUTURE)):
                return value
            return self.theirs[kind].get(value, f"kvserver's {value!r}")
        return rewrite(response, change)

    def call(self, method, request):
        """Compares one call that is not a watch."""
        calls = self.calls
        sent = self.to_kvserver(request, method)
        if '"serializable"' in json.dumps(sent):
            self.kvserver.call("Range", {"key": encode(b"a")})  # lets the follower catch up
        ours = self.kvserver.call(method, sent)
        refusals = differences.refusals(method, request)
        if refusals:
            # The request can have an ordinary mistake as well.
            if ours.get("code") not in refusals.values() and not differences.is_invalid(ours):
                raise Difference(f"{method} should be refused: {refusals}", request=sent, kvserver=ours)
            self.counts.update(f"refused: {name}" for name, code in refusals.items() if code == ours["code"])
            return
        theirs = self.etcd.call(method, differences.for_etcd(self.etcd, method, request))
        if "status" in theirs:  # Debian's build of the gateway of etcd 3.5 omits this copy of the text
            theirs.setdefault("error", theirs["message"])
        if "code" not in theirs and "code" not in ours:
            if int(theirs["header"]["revision"]) > calls.revision:
                calls.revision = int(theirs["header"]["revision"])
                self.pair("revision", calls.revision, ours["header"]["revision"])
            if method == "LeaseGrant":
                self.pair("lease", theirs["ID"], ours["ID"])
                calls.leases.append(int(theirs["ID"]))
                self.counts["grants of an ended lease"] += "ID" in request
            elif method == "LeaseRevoke":
                calls.leases.remove(request["ID"])
                calls.revoked = request["ID"]
            elif method == "Compact":
                calls.mark = request["revision"]
        self.expect_equal(method, request, normalize(theirs), normalize(self.from_kvserver(ours)))
        self.counts.update(["calls", theirs.get("message", method)])

    def expect_equal(self, what, request, theirs, ours):
        if theirs != ours:
            raise Difference(f"{what} differs", request=request, etcd=theirs, kvserver=ours)

    def watch(self, requests):
        theirs = Stream(self.etcd, requests, lambda response: response)
        ours = Stream(self.kvserver, self.to_kvserver(requests, "Watch"), self.from_kvserver)
        self.expect_equal("the creation of watches", requests, theirs.created, ours.created)
        # etcd 3.5 drops a progress request if the stream has no watch, or one that is behind. kvserver must answer.
        for _ in range(requests.count({"progress_request": {}})):
            progress = {"header": theirs.created[0]["header"], "watch_id": PROGRESS_ID}
            self.expect_equal("the progress", requests, progress, ours.take_progress())
        self.streams.append((theirs, ours, self.calls.mark))
        self.counts.update(["calls", "Watch", *(one.get("cancel_reason", "watches") for one in theirs.created)])

    def compare_events(self):
        """Deletes and writes all keys, and reads each watch up to these events. etcd's progress may overtake events."""
        put_all = {"success": [{"request_put": {"key": encode(key)}} for key in KEYS]}
        self.call("Txn", put_all)
        self.call("DeleteRange", EVERYTHING)
        self.call("Txn", put_all)
        for theirs, ours, mark in self.streams:
            watches = [request["create_request"] for request in theirs.requests if "create_request" in request]
            silent_ids = []
            for watch, created in zip(watches, theirs.created):
                start, filters = watch.get("start_revision", 0), watch.get("filters", [])
                interval = {**watch, "key": watch["key"] or encode(b"\0")}  # an empty key stands for the least one
                has_events = start != FUTURE and len(filters) < 2 and any(contains(interval, key) for key in KEYS)
                if "canceled" not in created and (has_events or 0 != start < mark):
                    for stream in (theirs, ours):
                        stream.read_until(created.get("watch_id", "0"), self.calls.revision - ("NOPUT" in filters))
                elif "canceled" not in created and 0 != start < self.calls.mark:
                    silent_ids.append(created.get("watch_id", "0"))
            # Nothing shows when etcd has caught up a watch without events, so a later compaction can still cancel it.
            for watch_id in silent_ids:
                theirs.watches[watch_id] = [one for one in theirs.watches[watch_id] if "compact_revision" not in one]
            theirs.watches.pop(PROGRESS_ID, None)
            logs = theirs.take(), ours.take()
            for watch_id in sorted({*logs[0], *logs[1]}):
                pairs = zip(*(differences.comparable(log.get(watch_id, []), mark) + [None] for log in logs))
                for expected, received in pairs:
                    self.expect_equal(f"watch {watch_id}", theirs.requests, expected, received)
                    self.counts["events"] += len((expected or {}).get("events", []))
        # Two streams stay open, so that they meet a compaction.
        while len(self.streams) > 2:
            for stream in self.streams.pop(0)[:2]:
                stream.responses.close()

    def run(self, count):
        self.compare_events()
        self.call("Compact", {"revision": self.calls.revision})
        while self.counts["calls"] < count:
            method, request = self.calls.draw()
            # What a compaction does to undelivered events depends on etcd's timing.
            if method == "Compact" or len(self.streams) == STREAMS_MAX:
                self.compare_events()
            if method == "Watch":
                self.watch(request)
            else:
                self.call(method, request)
        self.compare_events()


def main(etcd, kvserver, count="20000", seed="1", transport="json"):
    comparison = Comparison(*map(TRANSPORTS[transport], (etcd, kvserver)), int(seed))
    try:
        comparison.run(int(count))
    except Difference as difference:
        sys.exit(f"after {comparison.counts['calls']} calls of seed {seed}, {difference}")
    for name, number in sorted(comparison.counts.items()):
        print(f"{number:7} {name}")
    print(f"{count} calls of seed {seed} gave the same responses")


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]) if 3 <= len(sys.argv) <= 6 else __doc__)
