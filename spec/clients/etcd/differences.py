"""The deliberate differences from etcd 3.4 and 3.5 that compare.py meets; see src/manual/reference/etcd.md."""
import copy
import itertools

from calls import FUTURE, contains, decode

INVALID_ARGUMENT, OUT_OF_RANGE, UNIMPLEMENTED = 3, 11, 12


class Parts:
    """The operations of a request and of its nested transactions, by kind."""

    def __init__(self, method, request):
        def flatten(branch):
            return [found for op in branch for inner in [op.get("request_txn", {})]
                    for found in [op, *flatten(inner.get("success", [])), *flatten(inner.get("failure", []))]]

        ops = flatten(request.get("success", []) + request.get("failure", []))

        def operations(name, field):
            return [request] if method == name else [op[field] for op in ops if field in op]

        self.ranges = operations("Range", "request_range")
        self.puts = operations("Put", "request_put")
        self.deletes = operations("DeleteRange", "request_delete_range")
        self.txns = [request] * (method == "Txn") + operations(None, "request_txn")
        self.grant = request if method == "LeaseGrant" else {}

    def deleted_puts(self):
        """Yields each deletion that can run with a put of one of its keys, and whether it is in a later nested Txn."""
        for branch in (txn.get(name, []) for txn in self.txns for name in ("success", "failure")):
            parts = [Parts("Branch", {"success": [op]}) for op in branch]
            for (i, putting), (j, deleting) in itertools.permutations(enumerate(parts), 2):
                for put, delete in itertools.product(putting.puts, deleting.deletes):
                    if contains(delete, decode(put, "key")):
                        yield delete, i < j and bool(putting.txns and deleting.txns)


# Name, kvserver's error code, and the requests concerned. These go only to kvserver, which must refuse them.
REFUSED = [
    ("a revision in a writing transaction", UNIMPLEMENTED,
     lambda r: (r.puts or r.deletes) and any(read.get("revision", 0) > 0 for read in r.ranges)),
    ("a put in a deleted interval without end", INVALID_ARGUMENT,
     lambda r: any(decode(delete, "range_end") == b"\0" for delete, _ in r.deleted_puts())),
    ("a put that a later nested transaction deletes", INVALID_ARGUMENT,
     lambda r: any(is_later for _, is_later in r.deleted_puts())),
    ("a lease id that kvserver cannot hand out", UNIMPLEMENTED, lambda r: r.grant.get("ID") == FUTURE),
]


def refusals(method, request):
    """Returns the codes of the rows of REFUSED that apply, by name."""
    parts = Parts(method, request)
    return {name: code for name, code, applies in REFUSED if applies(parts)}


def is_invalid(response):
    return response.get("code") in (INVALID_ARGUMENT, OUT_OF_RANGE) and response["message"].startswith("etcdserver: ")


def for_etcd(etcd, method, request):
    """Returns the request that makes etcd give the response that kvserver must give."""
    request = copy.deepcopy(request)
    # kvserver keeps a lease for at most ten years.
    if method == "LeaseGrant" and 315360000 < int(request["TTL"]) <= 9000000000:
        request["TTL"] = 315360000
    # If both are missing, etcd's Put reports the lease, and its Txn the key. kvserver always reports the key.
    if method == "Put" and "ignore_value" in request and "ignore_lease" not in request:
        if "kvs" not in etcd.call("Range", {"key": request["key"]}):
            request.pop("lease", None)
    for read in Parts(method, request).ranges:
        # In a transaction, etcd takes a negative revision for a compacted one.
        if method == "Txn" and read.get("revision", 0) < 0:
            read["revision"] = 0
        # With a sort target but no order, etcd applies the limit before it sorts.
        if "limit" in read and "sort_target" in read and read.get("sort_order", 0) in (0, "NONE"):
            read["sort_order"] = "ASCEND"
    return request


def comparable(log, mark):
    """etcd 3.4 loses the deletions at the revision of a compaction. kvserver sends them."""
    if log and log[0].get("revision") == str(mark):
        puts = [event for event in log[0]["events"] if "type" not in event]
        return ([{**log[0], "events": puts}] if puts else []) + log[1:]
    return log
