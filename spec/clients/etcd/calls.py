"""Draws the random requests of compare.py. They have the revisions and the lease ids of etcd."""
import base64
import random

# etcd's sort is stable only for up to 12 keys.
KEYS = [b"\0", b"/a", b"/a/", b"/a/b", b"/a/\xff", b"/a0", b"a b%2F?\n\"", b"/a\0", b"\xc3", "é".encode(), b"\xff",
        b"\xff\xff\0"]
BOUNDS = KEYS + [b"\0\0", b"/", b"/a/\xff\0", b"/b", b"0", b"a\0", b"b", b"\xc4", b"\xfe", b"\xff\0", b"\xff\xff",
                 b"\xff" * 50]
VALUES = [b"", b"1", b"10", b"2", b"\0", b"\xff\xfe", b'{"a": 1}', "é".encode(), bytes(range(256)) * 4]
FUTURE = 2**62  # neither a revision nor a lease


def encode(data):
    return base64.b64encode(data).decode()


def decode(message, field):
    return base64.b64decode(message.get(field, ""))


def prefix_end(key):
    stem = key.rstrip(b"\xff")
    return stem[:-1] + bytes([stem[-1] + 1]) if stem else b"\0"


def contains(interval, key):
    start, end = decode(interval, "key"), decode(interval, "range_end")
    return start <= key and (end == b"\0" or key < end) if end else key == start


class Calls(random.Random):
    def __init__(self, seed):
        super().__init__(seed)
        self.revision = 0
        self.mark = 0  # the revision of the last compaction
        self.leases = []  # the live ones
        self.revoked = FUTURE

    def chance(self, percent):
        return self.random() * 100 < percent

    def some(self, percent, **fields):
        return {name: value for name, value in fields.items() if self.chance(percent)}

    def enum(self, names):
        return self.choice(self.choice(list(enumerate(names.split()))))

    def key(self):
        return encode(b"" if self.chance(1) else self.choice(KEYS))

    def lease(self):
        return self.choice(self.leases if self.leases and self.chance(90) else [0, -1, FUTURE, self.revoked])

    def some_revision(self):
        if self.chance(20):
            return self.choice([0, -1, FUTURE, self.revision + 1, self.mark - 1, self.mark, self.mark + 1])
        return max(self.mark - 1, self.revision - self.randrange(self.choice([3, 15, 100])))

    def interval(self, single_percent=25):
        if self.chance(single_percent):
            return {"key": self.key()}
        key = self.choice(KEYS)
        start, end = self.choice([
            (b"\0", b"\0"), (key, prefix_end(key)), (self.choice(BOUNDS), b"\0"),
            sorted(self.sample(BOUNDS, 2)), self.choices(BOUNDS + [b""], k=2),
        ])
        return {"key": encode(start), "range_end": encode(end)}

    def range(self, old_percent=40):
        filters = {f"{end}_{of}_revision": self.some_revision() for end in ("min", "max") for of in ("mod", "create")}
        return {
            **self.interval(), **self.some(old_percent, revision=self.some_revision()), **self.some(8, **filters),
            **self.some(12, keys_only=True, count_only=True, serializable=True),
            **self.some(40, limit=self.choice([-1, 0, 1, 1, 2, "3", 5, FUTURE]),
                        sort_order=self.enum("NONE ASCEND DESCEND"),
                        sort_target=self.enum("KEY VERSION CREATE MOD VALUE")),
        }

    def put(self):
        flags = self.some(5, ignore_value=True, ignore_lease=True)
        return {
            "key": self.key(), **flags, **self.some(30, lease=self.lease(), prev_kv=True),
            **self.some(20 if "ignore_value" in flags else 95, value=encode(self.choice(VALUES))),
        }

    def delete(self):
        return {**self.interval(75), **self.some(50, prev_kv=True)}

    def compare(self):
        operands = {
            "VERSION": {"version": self.randrange(-1, 4)}, "VALUE": {"value": encode(self.choice(VALUES))},
            "CREATE": {"create_revision": self.some_revision()}, "MOD": {"mod_revision": self.some_revision()},
            "LEASE": {"lease": self.choice([0, *self.leases])},
        }
        target = self.choice(list(operands))
        operand = operands[target] if self.chance(90) else self.choice([{}, *operands.values()])
        return {**self.interval(75), "target": target, "result": self.enum("EQUAL GREATER LESS NOT_EQUAL"), **operand}

    def operation(self, depth):
        if self.chance(1):
            return self.choice([{}, {"request_txn": {}}])
        if depth < 3 and self.chance(12):
            return {"request_txn": self.txn(depth + 1)}
        if self.chance(20):
            return {"request_delete_range": self.delete()}
        return {"request_put": self.put()} if self.chance(50) else {"request_range": self.range(4)}

    def txn(self, depth=0):
        if self.chance(1):
            name, item = self.choice([("compare", self.compare()), ("success", {"request_range": self.range()})])
            return {name: [item] * self.choice([128, 129] if depth == 0 else [123, 126])}
        reads_only = self.chance(15)

        def operation():
            return {"request_range": self.range()} if reads_only else self.operation(depth)

        return {
            "compare": [self.compare() for _ in range(self.choice([0, 1, 1, 1, 2, 3]))],
            "success": [operation() for _ in range(self.randrange(6 - depth))],
            "failure": [operation() for _ in range(self.randrange(4))],
        }

    def stream(self):
        """Returns the requests of a stream. The last watch is valid, so its response shows that all have been read."""
        requests = [{"create_request": {
            **self.interval(), **self.some(50, start_revision=self.some_revision(), prev_kv=True),
            **self.some(25, watch_id=self.randrange(4), filters=self.sample(["NOPUT", "NODELETE"], self.randrange(3))),
        }} for _ in range(self.randint(1, 5))]
        if self.chance(30):
            requests.append({"create_request": {**self.interval(), "watch_id": 20}})
            requests.append({"cancel_request": {"watch_id": self.choice([20, 20, 21])}})
        # A progress request is answered at once only if no watch has to catch up.
        if not any("start_revision" in request.get("create_request", {}) for request in requests):
            requests.append({"progress_request": {}})
        return requests + [{"create_request": {"key": encode(self.choice(KEYS))}}]

    def draw(self):
        """Returns the name of a method and its request."""
        kinds = [
            (30, "Range", self.range), (24, "Put", self.put), (5, "DeleteRange", self.delete), (28, "Txn", self.txn),
            (4, "Watch", self.stream), (0.7, "Compact", lambda: {"revision": self.some_revision(), "physical": True}),
            (3 if len(self.leases) < 4 else 0, "LeaseGrant", lambda: {
                "TTL": self.choice([36000, "72000", 315360000] * 3 + [315360001, 9000000000, 9000000001]),
                **self.some(35, ID=self.choice([FUTURE, self.revoked, self.revoked, *self.leases[:1]])),
            }),
            (2, "LeaseRevoke", lambda: {"ID": self.lease()}), (1, "LeaseKeepAlive", lambda: {"ID": self.lease()}),
            (3, "LeaseTimeToLive", lambda: {"ID": self.lease(), **self.some(70, keys=True)}), (1, "LeaseLeases", dict),
        ]
        _, method, request = self.choices(kinds, [kind[0] for kind in kinds])[0]
        return method, request()
