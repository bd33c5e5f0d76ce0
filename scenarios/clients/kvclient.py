"""A client for kvserver. Copy this file into your project, or install its folder with pip.

    from kvclient import Client

    client = Client()  # reads the same environment variables as kvctl
    client.put("greeting", "hello", ttl=60)
    client.update("cart", lambda items: (items or "") + "apple,")
    with client.lock("locks/report") as lock:
        client.put("report", "done", if_unchanged=lock)

Create one client, and share it between threads, greenlets and forked processes. It fails over between nodes, and the
cluster applies each call at most once. If a write raises an exception, it may still be applied, but not after a later
write of the same client, unless the client has switched to another access token. That write first waits for extra
commits, so a time limit must allow for several. All times are seconds. See also help(kvclient.Lock).
"""
import base64
import contextlib
import copy
import errno
import http.client
import io
import ipaddress
import itertools
import json
import logging
import math
import os
import random
import re
import socket
import ssl
import tempfile
import threading
import time
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import IO, Any, Literal, Optional, TypeVar, Union
from urllib.parse import SplitResult, quote, urlencode, urlsplit

# Lock is left out, because it could replace the one of threading.
__all__ = ["Client", "Entry", "Error", "kv"]

_Json = dict[str, Any]
_WriteId = tuple[str, int]  # a client id and a seq
_Value = TypeVar("_Value", bound=Union[str, bytes])

_OUTCOMES = frozenset({"condition_failed", "cas_failed", "out_of_range", "lease_not_found", "compacted"})
_TEMPORARY_STATUSES = {0, 408, 429, 502, 503, 504}
_WRITE_FIELDS = {"put", "delete", "add", "get", "value", "value_base64", "ttl", "ttl_ms", "lease", "by", "min", "max"}
_INVALID_IN_HEADER = re.compile(r"[^\0-\xff]|\n(?![ \t])|\r(?![ \t\n])")
_IDLE_MAX = 50  # a node closes a connection that has been idle for a minute
_POLL_WAIT = 2  # long polls are short, because a node that waits cannot be distinguished from one that hangs
_POLL_TIMEOUT = 3
_SUSPECT_AFTER = 0.05  # an interrupted call leaves its node if the response was this late
_DETOUR_TIMEOUT = 0.5  # the longest wait for a connection to another address of a name
_RECHECK_AFTER = 10  # how long an address that has not accepted a connection is skipped
_PIPELINE_MAX = 64  # a node handles this many requests of a connection at once
_SAFE_BODY_BYTES = 1500000  # by default, even a node with little memory accepts a body of this size
_UPLOAD_STEP_BYTES = 65536
_FIRST_PAGE_KEYS = 100  # few, because many callers of a scan need only the first entries
_PAGE_KEYS_MAX = 10000  # the most that a node lists in one response
_SCAN_MEMORY_BYTES = 8 * 2**20  # the pages of a scan beyond this size wait in a temporary file
_PARTIAL_CHAIN = 0x80000  # ssl.VERIFY_X509_PARTIAL_CHAIN, which Python 3.9 lacks

_log = logging.getLogger(__name__)
_random = random.SystemRandom()  # forked workers must not draw the same numbers


class _Omitted:
    """The default of optional arguments. It differs from None, so that a None cannot silently turn a guard off."""

    def __repr__(self) -> str:
        return "..."


_OMITTED: Any = _Omitted()


class Error(RuntimeError):
    """A call has failed. `code` is an `err_code` of the HTTP API, such as "store_full", or one of these:

    - "timeout": no node has served the request within `retry_for`. This error is also a TimeoutError.
    - "untrusted": no endpoint has a certificate that the client can verify.
    - "lock_taken": another holder still had a lock after `wait`.
    - "lock_lost": a lock was lost before its block ended.
    - "temporary_file": a large scan could not use its temporary file.
    - "expiry_unknown": the node has not reported the `expires_in_ms` of an entry.
    - "bad_response": the response does not come from kvserver.
    """

    def __init__(self, message: str, code: str = "bad_response") -> None:
        super().__init__(message)
        self.code = code


class _Timeout(Error, TimeoutError):
    pass


@dataclass(frozen=True, init=False)
class Entry:
    """A key as it was at the log index `index`. As a condition, it requires that the key still has this version.

    `data` is the value as bytes, and `modified` is its version. For a missing key, they are None and 0, and the entry
    is false.
    """

    key: str
    data: Optional[bytes]
    modified: int
    index: int = field(compare=False)
    _lease: int = field(default=0, repr=False)
    _cluster: str = field(default="", repr=False)
    _expires_in_ms: Optional[int] = field(default=None, repr=False, compare=False)

    def __init__(self, key: str, data: Optional[bytes], modified: int, index: int, _lease: int = 0, _cluster: str = "",
                 _expires_in_ms: Optional[int] = None) -> None:
        own = self.__dict__  # the generated method of a frozen class would take half of the time of a scan
        own["key"] = key
        own["data"] = data
        own["modified"] = modified
        own["index"] = index
        own["_lease"] = _lease
        own["_cluster"] = _cluster
        own["_expires_in_ms"] = _expires_in_ms

    @property
    def expires_in_ms(self) -> Optional[int]:
        """The milliseconds that the key had left when it was fetched, or None if it does not expire."""
        if self._lease and self._expires_in_ms is None:
            raise Error(f"{self.key!r} expires, but the node has not said when; upgrade the nodes, or read the key "
                        "with scan(prefix, snapshot=False)", "expiry_unknown")
        return self._expires_in_ms

    @property
    def value(self) -> Optional[str]:
        """The value as text, or None if the key is missing. Raises UnicodeDecodeError if the value is not UTF-8."""
        return None if self.data is None else self.data.decode()

    def __bool__(self) -> bool:
        return self.data is not None


class Client:
    """A client of one cluster. If that cluster is restored or replaced, calls fail with the code "other_cluster".

    endpoints  the address of each node, as a list or as "HOST:PORT,HOST:PORT" (default: KVSERVER_ENDPOINTS)
    token      the secret of an access token, or None (default: KVSERVER_TOKEN). Without `ca`, it requires that each
               endpoint is on loopback, or begins with http:// or https://
    ca         turns TLS on: the path of the CA's certificate (default: KVSERVER_CA). Only False ignores that variable
    cert, key  the paths of a client certificate and its key (default: KVSERVER_CLIENT_CERT, KVSERVER_CLIENT_KEY)
    timeout    how long a node may be silent before the client tries the next one
    retry_for  how long the client starts new attempts. Keep it below the nodes' retry window, by default 300
    """

    def __init__(self, endpoints: Union[str, Iterable[str]] = _OMITTED, *, token: Optional[str] = _OMITTED,
                 ca: Union[str, Literal[False], None] = _OMITTED, cert: Optional[str] = _OMITTED,
                 key: Optional[str] = _OMITTED, timeout: float = 7, retry_for: float = 240) -> None:
        if ca in (None, "") and os.getenv("KVSERVER_CA"):
            raise ValueError(f"ca: got {ca!r} although KVSERVER_CA is set; omit ca to use that variable, or pass "
                             "ca=False to turn TLS off")
        self._settings = _Settings(_parse_endpoints(endpoints), _setting(ca, "CA"), _setting(cert, "CLIENT_CERT"),
                                   _setting(key, "CLIENT_KEY"))
        self._transport = _Transport(self._settings)
        self._timeout = _seconds("timeout", timeout, 0.001)
        self._retry_for = _seconds("retry_for", retry_for, 0)
        self.token = _setting(token, "TOKEN")

    @property
    def token(self) -> Optional[str]:
        """The secret of the access token. Assign the new one after a rotation; locks and watches then use it, too."""
        return self._settings.token

    @token.setter
    def token(self, secret: Optional[str]) -> None:
        token = None if secret is None else _text("token", secret).strip()
        if token:
            self._settings.check_token_is_safe()
        self._settings.token = token

    def get(self, key: str) -> Entry:
        """Reads a key. A missing key has an entry, too, whose `value` is None."""
        try:
            reply = fields = self._call("GET", _key_path(key))
        except Error as error:
            if error.code != "too_large":
                raise
            reply = self._call("POST", "/txn", {"then": [{"get": key}]})  # the key does not fit into a URL
            fields = reply["results"][0]
        return self._entry(key, fields, reply["raft_index"])

    def put(self, key: str, value: Union[str, bytes], *, ttl: float = _OMITTED,
            if_unchanged: Union[Entry, "Lock"] = _OMITTED) -> bool:
        """Sets a key. It expires after `ttl`; without `ttl`, it becomes permanent.

        Returns False, and changes nothing, if `if_unchanged` is an outdated entry or a lost lock.
        """
        return self.txn(_guard(if_unchanged), [{"put": _text("key", key), "value": value, **_expiry(ttl)}])

    def delete(self, key: str, *, if_unchanged: Union[Entry, "Lock"] = _OMITTED) -> bool:
        """Deletes a key if it exists. Returns False only if `if_unchanged` is an outdated entry or a lost lock."""
        return self.txn(_guard(if_unchanged), [{"delete": _text("key", key)}])

    def update(self, key: str, change: Callable[[Optional[str]], _Value]) -> _Value:
        """Atomically replaces a key's value with change(value), and returns the new value. The key keeps its expiry.

        `change` gets None for a missing key. It is called again after each conflict with another writer, so it should
        have no side effects. If it raises an exception, nothing is written.
        """
        pause = 0.005
        while True:
            entry = self.get(key)
            value = change(entry.value)
            lease = {"lease": entry._lease} if entry._lease else {}
            if self.txn([entry], [{"put": key, "value": value, **lease}]):
                return value
            time.sleep(_random.uniform(0, pause))
            pause = min(2 * pause, 0.5)

    def add(self, key: str, by: int = 1, *, min: int = _OMITTED, max: int = _OMITTED,
            ttl: float = _OMITTED) -> Optional[int]:
        """Adds to a counter, and returns the sum. A missing key counts as 0, and only then does `ttl` apply.

        Returns None, and changes nothing, if the sum would be below `min` or above `max`. Test for this with
        `is None`, because a sum can be 0.
        """
        body = _fields({"key": _text("key", key), "by": by, "min": min, "max": max, **_expiry(ttl)})
        reply = self._call("POST", "/kv/add", body)
        return int(reply["value"]) if reply["ok"] else None

    def txn(self, conditions: Iterable[Union[Entry, "Lock", Mapping[str, Any]]],
            writes: Iterable[Mapping[str, Any]]) -> bool:
        """Atomically applies the writes if all conditions hold, and returns whether they held.

        A condition is an entry that must be unchanged, a lock that must be held, or a condition of POST /txn, such as
        {"key": "a", "exists": False}. The writes are those of POST /txn: {"put": "a", "value": "1", "ttl": "30s"},
        {"delete": "b"} or {"add": "c", "by": 2}. If a write is impossible, nothing changes, and Error is raised.
        """
        conditions = list(conditions)
        body = _Transaction({"if": [self._condition(each) for each in conditions],
                             "then": [_write(each) for each in writes], "else": []})
        if any(isinstance(each, Lock) and each._has_ended() for each in conditions):
            return False  # the cluster may still have the key, but a lost lock stays lost
        if not body["if"] and not body["then"]:
            return True
        reply = self._call("POST", "/txn", body)
        if not reply["ok"]:
            raise Error(f"{reply['err_code']}: {reply['err_msg']}", reply["err_code"])
        return bool(reply["succeeded"])

    def scan(self, prefix: str, *, snapshot: bool = True) -> Generator[Entry, None, None]:
        """Yields the entries whose keys have a prefix, in byte order. All are of one state, and have its `index`.

        The first page has up to 100 entries. When the caller wants more, all the rest is fetched at once, into a
        temporary file if it is large. If no node has the first page's state in its history by then, this raises Error
        with the code "compacted".

        With snapshot=False, each page is read when the caller reaches it, and shows the state of that moment. Each
        page is twice as long as the one before, up to 10,000 entries.
        """
        if not isinstance(snapshot, bool):
            raise _wrong_type("snapshot", "True or False", snapshot)
        after, limit = None, _FIRST_PAGE_KEYS
        while after != "":
            page = self._call("GET", "/kv", prefix=_text("prefix", prefix), after=after, limit=limit)
            index, after, limit = page["raft_index"], page["next"], min(2 * limit, _PAGE_KEYS_MAX)
            yield from self._entries(page["entries"], index)
            if snapshot:
                break
        with contextlib.closing(_Spool()) as spool:
            while after:
                data = self._past_page(prefix, after, index)
                spool.add(data)
                after = json.loads(b"{" + data[data.rindex(b'"next":'):])["next"]  # it follows the entries
            while spool.pages:
                yield from self._entries(json.loads(spool.take())["entries"], index)

    def watch(self, key: str, heartbeat: bool = False) -> Generator[Entry, None, None]:
        """Yields a key's current entry, and then the latest one after each change, including a deletion.

        With `heartbeat`, it also yields the unchanged entry about every two seconds, so that its thread can end.
        Versions can be skipped. Like every call, a watch waits during an outage, and raises Error after `retry_for`.
        """
        yield from self._watch(key, heartbeat, math.inf)

    @contextlib.contextmanager
    def lock(self, name: str, ttl: float = 30, wait: float = math.inf) -> Iterator["Lock"]:
        """Waits for a lock, and holds it during a `with` block. It is neither reentrant nor fair.

        If another holder still has it after `wait`, this raises Error with the code "lock_taken"; 0 tries once. During
        an outage, `retry_for` applies instead.

        `name` is an ordinary key, which exists while the lock is held. Do not store data in it: overwriting the key
        loses the lock, and a permanent key blocks all waiters.

        The lock excludes those of `kvctl lock` and of the other languages. A thread renews it. Under gevent, this
        thread runs only if the block yields; under uWSGI without --enable-threads, only during requests.

        If this process is paused or cut off for `ttl`, the lock is lost while the block keeps running, so make it a
        condition of your writes. Leaving the block then raises Error with the code "lock_lost", unless another
        exception is under way.
        """
        lock = self._acquire(name, ttl, wait)
        try:
            for work in (lock._keep, lock._check_key):  # in a slow cluster, a check must not delay a renewal
                threading.Thread(target=work, name=f"kvserver lock {name!r}", daemon=True).start()
            yield lock
        finally:
            loss = lock._release()
        if loss:
            raise Error(f"the lock {name!r} was lost: {loss}", "lock_lost")

    def request(self, method: str, path: str, body: Any = None, headers: Optional[Mapping[str, Any]] = None, *,
                timeout: Optional[float] = None, retry_for: Optional[float] = None, **query: Any) -> _Json:
        """Sends any request of the HTTP API, such as request("GET", "/kv", prefix="a/"), and retries it safely.

        Do not percent-encode `path`, and pass URL parameters as keywords. `body` is sent as JSON, except for text or
        bytes with raw=True. Returns the JSON response, plus "raft_index" and "etag". Its "ok" is false for a missing
        key or lease, a false condition, a sum out of range, a compacted index, and 304. Other errors raise Error.
        """
        _check_request(method, path, body, headers or {}, query)
        return self._call(method, path, body, headers, timeout=timeout, retry_for=retry_for, **query)

    def _call(self, method: str, path: str, body: Any = None, headers: Optional[Mapping[str, Any]] = None, *,
              timeout: Optional[float] = None, retry_for: Optional[float] = None, **query: Any) -> _Json:
        timeout = self._timeout if timeout is None else timeout
        retry_for = self._retry_for if retry_for is None else retry_for
        return self._transport.call(_encode_request(method, path, body, headers or {}, query, timeout, retry_for))

    def _past_page(self, prefix: str, after: str, index: int) -> bytes:
        """Returns the JSON of a page of the state at `index`."""
        query = {"prefix": prefix, "after": after, "limit": _PAGE_KEYS_MAX, "at": index, "remaining": True}
        for _ in self._settings.nodes:  # after "compacted", the transport prefers another node
            request = _encode_request("GET", "/kv", None, {}, query, self._timeout, self._retry_for)
            reply = self._transport.call(replace(request, keeps_bytes=True))
            if reply["ok"]:
                return bytes(reply["data"])
        raise Error(f"the scan of {prefix!r} cannot continue in the state of its first page ({reply['err_msg']}); call "
                    "list() on the scan before you work on its entries, raise the nodes' --watch-history-bytes, or "
                    "pass snapshot=False", reply["err_code"])

    def _entry(self, key: str, fields: _Json, index: int) -> Entry:
        return next(self._entries([{**fields, "key": key}], index))

    def _entries(self, listed: list[_Json], index: int) -> Iterator[Entry]:
        cluster = self._settings.cluster
        for fields in listed:
            data = fields.get("value")
            if data is not None:
                data = data.encode()
            elif "value_base64" in fields:
                data = base64.b64decode(fields["value_base64"])
            yield Entry(fields["key"], data, fields.get("modified", 0), index, fields.get("lease", 0), cluster,
                        fields.get("expires_in_ms"))

    def _condition(self, condition: Union[Entry, "Lock", Mapping[str, Any]]) -> _Json:
        if isinstance(condition, Entry):
            fields: _Json = {"key": condition.key, "modified": condition.modified}
        elif isinstance(condition, Lock):
            fields = {"key": condition.name, "created": condition.token}
        elif isinstance(condition, Mapping):
            return _fields(condition)
        else:
            raise _wrong_type("conditions", "a list of entries, locks and dicts", condition)
        if not self._settings.cluster:
            self.get(fields["key"])  # another client has made the condition, and this one must learn its cluster
        if condition._cluster not in ("", self._settings.cluster):
            raise Error(f"the condition on {fields['key']!r} comes from another cluster", "other_cluster")
        return fields

    def _watch(self, key: str, heartbeat: bool, deadline: float) -> Generator[Entry, None, None]:
        """Implements `watch`. No poll waits beyond `deadline`."""
        timeout = min(self._timeout, _POLL_TIMEOUT)
        entry = self.get(key)
        index = entry.index
        yield entry
        while True:
            wait = min(_POLL_WAIT, _time_until(deadline))
            self._call("GET", "/watch", key=key, after=index, wait=wait, timeout=timeout)
            # The poll only waits. A read also sees the changes that a lagging node lacks, or that were compacted.
            known = {"If-None-Match": f'"{entry.modified}"'} if entry else {}
            reply = self._call("GET", _key_path(key), headers=known)
            index = reply["raft_index"]
            is_deleted = bool(entry) and reply.get("err_code") == "not_found"
            if reply["ok"] or is_deleted:
                entry = self._entry(key, reply, index)
                yield entry
            elif heartbeat:
                yield entry

    def _acquire(self, name: str, ttl: float, wait: float) -> "Lock":
        _seconds("ttl", ttl, 0.5)
        deadline = _now() + _seconds("wait", wait, 0)
        pause, has_warned = 0.0, False
        while True:
            for holder in self._watch(name, True, deadline):
                if not holder:
                    break
                if _now() >= deadline:
                    raise Error(f"the lock {name!r} is taken", "lock_taken")
                if not holder._lease and not has_warned:
                    _log.warning("the key of the lock %r never expires; waiting until somebody deletes it", name)
                    has_warned = True
            start = _now()
            lock = Lock(self, name, ttl)
            failure = lock._take()
            if not failure:
                return lock
            if _now() >= deadline:
                raise failure
            pause = min(2 * pause + _now() - start, 2)  # the losers of a race spread out
            time.sleep(min(_random.uniform(0, pause), _time_until(deadline)))


class Lock:
    """A lock from Client.lock. As a condition, it requires that the lock is still held.

    `token` is its fencing token, which increases with each holder. Pass it to other resources that the lock protects.
    """

    def __init__(self, client: Client, name: str, ttl: float) -> None:
        self.name = name
        self.token = 0
        self._client = client
        self._cluster: str = client._settings.cluster
        self._lease = 0
        self._ttl = ttl
        self._renewed_at = _now()  # a lease counts from no earlier than its request
        self._latency = 0.0  # of the last grant or renewal
        self._loss = ""  # why the lock was lost
        self._renewal_error = "this process was paused or busy"
        self._process = _process()
        self._released = threading.Event()

    def is_held(self, margin: float = 0) -> bool:
        """Returns whether the lock is held, and cannot expire within `margin`. Sends no request.

        A lost lock stays lost. While renewals succeed promptly, over half of the TTL remains.
        """
        if not self._loss and self._process != _process():
            self._loss = "it belongs to the parent process"
        time_left = self._time_left()
        if not self._loss and time_left <= 0:
            self._loss = f"it was not renewed in time: {self._renewal_error}"
        return not self._loss and not self._released.is_set() and time_left > _seconds("margin", margin, 0)

    def _has_ended(self) -> bool:
        """Returns whether the lock is known to be lost or released. A forked child cannot know this."""
        return self._process == _process() and not self.is_held()

    def _time_left(self) -> float:
        return self._renewed_at + self._ttl - _now()

    def _timeout(self) -> float:
        """Returns a timeout that leaves time for other nodes, but is long enough for a slow cluster."""
        return min(max(self._ttl / 8, 2 * self._latency), self._ttl / 2, self._client._timeout)

    def _take(self) -> Optional[Error]:
        """Tries to create the key. Returns None, or the reason why another attempt is needed.

        The lease comes first, so that an interrupted attempt can be undone.
        """
        self._lease = self._client._call("POST", "/leases", _expiry(self._ttl))["lease"]
        self._latency = _now() - self._renewed_at
        try:
            body = {"value": socket.gethostname(), "lease": self._lease}
            reply = self._client._call("PUT", _key_path(self.name), body, {"If-None-Match": "*"})
            if reply["ok"]:
                self.token = int(reply["etag"].strip('W/"'))
                if self._time_left() < self._ttl * 3 / 4:  # after a late response, the lease may even have ended
                    self._renew(_now() + self._ttl)
                if self.is_held():
                    return None
        except BaseException:
            with contextlib.suppress(Error):
                self._client._call("DELETE", f"/leases/{self._lease}", timeout=1, retry_for=0.1)
            raise
        self._release()
        if reply.get("err_code") == "condition_failed":
            return Error(f"the lock {self.name!r} is taken", "lock_taken")
        failure = _Timeout(f"the TTL of the lock {self.name!r} has passed during its acquisition", "timeout")
        _log.warning("%s", failure)
        return failure

    def _keep(self) -> None:
        """Renews the lease after each quarter of its TTL, until the lock is released or lost."""
        while not self._released.wait(max(0, self._time_left() - self._ttl * 3 / 4)) and self.is_held():
            self._renew(self._renewed_at + self._ttl)

    def _renew(self, deadline: float) -> None:
        """Retries every error until the deadline, because the lease is valid until then whatever a node responds."""
        timeout = self._timeout()
        while (start := _now()) < deadline and not self._released.is_set():
            try:
                reply = self._client._call("POST", f"/leases/{self._lease}/renew", timeout=timeout, retry_for=timeout)
            except (Error, OSError) as error:
                if isinstance(error, Error) and error.code == "other_cluster":
                    self._loss = "the cluster was replaced"
                    return
                self._renewal_error = str(error)
                timeout = min(2 * timeout, self._ttl / 2, self._client._timeout)
                self._released.wait(min(self._ttl / 100, 1))
                continue
            if reply["ok"]:
                self._renewed_at, self._latency = start, _now() - start
            else:
                self._loss = "its lease has ended"
            return

    def _check_key(self) -> None:
        """Notices if somebody has deleted or overwritten the key, which does not end the lease."""
        while not self._released.wait(self._ttl / 4) and self.is_held():
            with contextlib.suppress(Error, OSError):
                reply = self._client._call("GET", _key_path(self.name), timeout=self._timeout(), retry_for=0)
                if reply.get("lease") != self._lease:
                    self._loss = "its key was deleted or overwritten"

    def _release(self) -> str:
        """Ends the lease. Returns the reason if the lock had been lost, and otherwise an empty string."""
        loss = "" if self.is_held() else self._loss
        if self._process != _process():
            return loss
        self._released.set()
        timeout = self._timeout()
        try:
            reply = self._client._call("DELETE", f"/leases/{self._lease}", timeout=timeout,
                                       retry_for=min(self._ttl, timeout + 5))
        except Error as error:
            if error.code == "other_cluster":
                return "the cluster was replaced"
            _log.warning("the lock %r was not released, and will expire: %s", self.name, error)
            return loss
        if not loss and not reply.get("deleted") and self._time_left() > 0:  # an expiry after the block is no loss
            return "its key was deleted or overwritten"
        return loss


class _Spool:
    """The pages that a scan has fetched ahead of its caller. All calls of `add` come before the first `take`."""

    def __init__(self) -> None:
        self.pages: deque[Union[bytes, tuple[int, int]]] = deque()  # a page, or its offset and size in the file
        self._size = 0
        self._file: Optional[IO[bytes]] = None

    def add(self, data: bytes) -> None:
        self._size += len(data)
        if self._size <= _SCAN_MEMORY_BYTES:
            self.pages.append(data)
            return
        with self._explain_errors():
            # A forked child that closes a buffered file would move the parent's position.
            self._file = self._file or tempfile.TemporaryFile(buffering=0)
            self.pages.append((self._file.tell(), len(data)))
            while data:
                data = data[self._file.write(data):]

    def take(self) -> bytes:
        page = self.pages.popleft()
        if isinstance(page, bytes):
            return page
        assert self._file
        with self._explain_errors():
            self._file.seek(page[0])
            return self._file.read(page[1])

    def close(self) -> None:
        if self._file:
            self._file.close()

    @contextlib.contextmanager
    def _explain_errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            if _is_interruption(error, _now(), math.inf):
                raise
            raise Error(f"a large scan needs a temporary file ({error}); set TMPDIR to a writable directory with free "
                        "space, or pass snapshot=False", "temporary_file") from error


# ---- time ----

# On Linux and macOS, time.monotonic stops while the machine is suspended, but leases and the retry window do not.
_CLOCK = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))  # None on Windows


def _now() -> float:
    return time.monotonic() if _CLOCK is None else time.clock_gettime(_CLOCK)


def _time_until(deadline: float) -> float:
    return max(0, deadline - _now())


# ---- arguments ----

def _wrong_type(name: str, expected: str, value: object) -> TypeError:
    return TypeError(f"{name}: expected {expected}, got {None if value is None else type(value).__name__}")


def _text(name: str, value: object) -> str:
    if not isinstance(value, str):
        raise _wrong_type(name, "a string", value)
    return value


def _seconds(name: str, value: object, least: float) -> float:
    if isinstance(value, bool) or not isinstance(value, (int, float)):
        raise _wrong_type(name, "a number of seconds", value)
    if math.isnan(value) or value < least:
        raise ValueError(f"{name}: expected at least {least} seconds, got {value}")
    return value


def _setting(given: Union[str, Literal[False], None], variable: str) -> Optional[str]:
    return (os.getenv("KVSERVER_" + variable) if given is _OMITTED else given) or None


def _parse_endpoints(endpoints: Union[str, Iterable[str]]) -> list[str]:
    if endpoints is _OMITTED:
        endpoints = os.getenv("KVSERVER_ENDPOINTS") or "127.0.0.1:7000"
    if not isinstance(endpoints, Iterable):
        raise _wrong_type("endpoints", "a string or a list", endpoints)
    nodes = (endpoints if isinstance(endpoints, str) else ",".join(endpoints)).replace(",", " ").split()
    if any("@" in node for node in nodes):  # the message below would show the password
        raise ValueError("endpoints: cannot contain a user or password; use a token, or an Authorization header")
    for node in nodes or [""]:
        match = re.fullmatch(r"(https?://)?([\w.-]+|\[.+\])(:(?P<port>\d{1,5}))?/?", node)
        if not match or int(match["port"] or 0) > 65535:  # getaddrinfo would use the lowest 16 bits
            raise ValueError(f"endpoints: expected HOST:PORT or http(s)://HOST:PORT, got {node!r}")
    return nodes


def _split(node: str) -> SplitResult:
    return urlsplit(node if "://" in node else "//" + node)


def _is_loopback(node: str) -> bool:
    host = _split(node).hostname or ""
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return host == "localhost"
    return address in ipaddress.ip_network("127.0.0.0/8") or address == ipaddress.ip_address("::1")


def _key_path(key: str) -> str:
    return "/kv/" + _text("key", key)


def _expiry(ttl: float) -> _Json:
    return {} if ttl is _OMITTED else {"ttl_ms": round(_seconds("ttl", ttl, 0.5) * 1000)}


def _guard(if_unchanged: Union[Entry, Lock]) -> list[Union[Entry, Lock]]:
    if if_unchanged is _OMITTED:
        return []
    if not isinstance(if_unchanged, (Entry, Lock)):
        raise _wrong_type("if_unchanged", "an Entry or a Lock", if_unchanged)
    return [if_unchanged]


def _write(write: Mapping[str, Any]) -> _Json:
    if not isinstance(write, Mapping):
        raise _wrong_type("writes", "a list of dicts", write)
    for name in write:
        if name not in _WRITE_FIELDS:
            raise TypeError(f"{name}: unknown field of a write")
    return _fields(write)


def _fields(given: Mapping[str, Any]) -> _Json:
    """Prepares a JSON object. Rejects None, because a node would treat the field as absent."""
    fields: _Json = {}
    for name, value in given.items():
        if name == "value":
            fields.update(_encode_value(value))
        elif value is None or (isinstance(value, float) and math.isnan(value)):
            raise TypeError(f"{name}: expected a value, got {value}")
        elif value is not _OMITTED:
            fields[name] = value
    return fields


def _encode_value(value: object) -> _Json:
    if isinstance(value, str):
        value.encode()  # rejects a lone surrogate
        return {"value": value}
    if not isinstance(value, (bytes, bytearray, memoryview)):
        raise _wrong_type("value", "a string or bytes", value)
    return {"value_base64": base64.b64encode(value).decode()}


class _Transaction(_Json):
    """The body of Client.txn."""

    def encode(self) -> bytes:
        """Returns the JSON. Escapes can make a text six times as long, so a large body may use base64 instead."""
        data = json.dumps(self).encode()
        if len(data) <= _SAFE_BODY_BYTES:
            return data
        texts = [fields for fields in self["if"] + self["then"] if "value" in fields]
        if len(data) <= 1.5 * sum(len(fields["value"]) for fields in texts):
            return data
        for fields in texts:
            fields.update(_encode_value(fields.pop("value").encode()))
        return min(data, json.dumps(self).encode(), key=len)


# ---- requests ----

@dataclass
class _Request:
    method: str
    path: str
    query: str
    data: Optional[bytes]
    headers: _Json
    wait: float  # how long the node may wait for changes, in addition to `timeout`
    timeout: float
    deadline: float
    written_key: Optional[str]  # None unless the request writes keys
    open_attempts: int = 0  # the attempts that the cluster may have applied, or may yet apply
    keeps_bytes: bool = False  # a successful response is not decoded; the result has it in "data"

    @property
    def target(self) -> str:
        return f"{quote(self.path)}?{self.query}"


@dataclass
class _Response:
    status: int  # 0 if no complete response has arrived
    text: str
    body: _Json = field(default_factory=dict)
    headers: Any = None
    is_untrusted: bool = False
    is_refused: bool = False  # the attempt certainly has no effect
    is_stale: bool = False  # a reused connection was closed, which healthy nodes and proxies do, too
    node: str = ""

    def describe(self, request: _Request) -> str:
        return f"{request.method} {request.path} at {self.node}: {self.text or self.status}"


def _normalize_headers(headers: Mapping[str, Any]) -> _Json:
    return {name.title(): value for name, value in headers.items()}


def _has_token(request: _Request) -> bool:
    """Returns whether a request has a token in one of the places at which the three APIs of a node accept it."""
    for name, value in request.headers.items():
        if name.endswith("Token") or (name.endswith("Authorization") and not str(value).lower().startswith("basic ")):
            return True
    return "&token=" in "&" + request.query


def _is_raw(headers: _Json, query: _Json) -> bool:
    if str(query.get("raw")).lower() in ("true", "1", ""):
        return True
    return str(headers.get("Content-Type")).lower().startswith("application/octet-stream")


def _check_request(method: str, path: str, body: Any, headers: Mapping[str, Any], query: _Json) -> None:
    """Reports the mistakes in a user's request that would go unnoticed at the node."""
    if re.search(r"\?(raw$|raw&|(ttl|ttl_ms|lease|at|read|mode|forward|min_index)=)", path):
        raise ValueError(f"{path}: the parameters would become part of the key; pass them as keywords")
    headers = _normalize_headers(headers)
    if not headers.get("If-Match", "*") and not headers.get("If-None-Match"):
        raise ValueError(f"If-Match: expected the \"etag\" of a response, got {headers['If-Match']!r}; a missing key "
                         "has the ETag '\"0\"'")
    if method in ("GET", "HEAD"):
        return
    fields = body if isinstance(body, dict) and not _is_raw(headers, query) else {}
    for name, value in (*query.items(), *fields.items()):
        inner_names = {str(inner).title() for inner in value} if isinstance(value, dict) else ()
        if name == "if_unchanged" or "If-Match" in inner_names or "If-None-Match" in inner_names:
            raise ValueError(f"{name}: this condition would be ignored; pass it in the argument `headers`")


def _written_key(method: str, path: str, body: Any, query: _Json) -> Optional[str]:
    """Returns one of the keys that a request can write."""
    if method in ("PUT", "DELETE") and path.startswith("/kv"):
        return path[len("/kv/"):] or str(query.get("prefix") or "any")
    if method != "POST" or path not in ("/txn", "/kv/add", "/kv/cas", "/kv/mput", "/kv/mdelete"):
        return None
    with contextlib.suppress(AttributeError, TypeError):  # the node explains what is wrong with such a body
        for items in ([body], body.get("keys"), body.get("entries"), body.get("then"), body.get("else")):
            for item in items or ():
                keys = [item] if isinstance(item, str) else [item.get(name) for name in ("key", "put", "delete", "add")]
                if any(keys):
                    return str(next(key for key in keys if key))
    return None


def _encode_request(method: str, path: str, body: Any, headers: Mapping[str, Any], query: _Json, timeout: float,
                    retry_for: float) -> _Request:
    headers = _normalize_headers(headers)
    parameters = {"forward": True, "mode": "sync", "read": "readindex"}
    parameters.update({name: value for name, value in query.items() if value is not None})
    wait = 0.0
    if path == "/watch":
        wait = float(str(parameters.get("wait", 30)).removesuffix("s"))
        parameters["wait"] = f"{wait:.3f}s"
    if isinstance(body, (str, bytes, bytearray, memoryview)) and _is_raw(headers, query):
        data: Optional[bytes] = body.encode() if isinstance(body, str) else bytes(body)
    elif isinstance(body, _Transaction):
        data = body.encode()
    else:
        data = None if body is None else json.dumps(body).encode()
    deadline = _now() + wait + retry_for
    return _Request(method, path, urlencode(parameters), data, headers, wait, timeout, deadline,
                    _written_key(method, path, body, query))


def _cancellation(write: _WriteId, request: _Request) -> _Request:
    """Returns a request that uses up the seq of an abandoned write, so that `request` can follow.

    The cluster applies only the first request with an id and a seq, so the write is then either past or void. The
    transaction has no condition, so its deletion never runs. It needs no room, and only the rights of `request`.
    """
    headers = {name: value for name, value in request.headers.items()
               if not name.startswith(("If-", "Content-", "Idempotency-"))}
    headers.update({"X-Client-Id": write[0], "X-Seq": str(write[1])})
    return _encode_request("POST", "/txn", {"else": [{"delete": request.written_key}]}, headers, {}, request.timeout,
                           request.deadline - _now())


def _has_cancelled(response: Union[_Response, http.client.HTTPResponse]) -> bool:
    return response.status == 200 or "X-Replay" in response.headers


# ---- connections and retries ----

_forks: list[None] = []
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=lambda: _forks.append(None))


def _process() -> tuple[int, int]:
    """Identifies this process. Both parts are needed: uWSGI forks without Python's hooks, and pids are reused."""
    return os.getpid(), len(_forks)


class _Session:
    """A client id with its last sequence number and its connection. It serves one call at a time, in one process."""

    def __init__(self) -> None:
        self.connection: Optional[http.client.HTTPConnection] = None
        self.dialer = _Dialer(_Addresses())  # of the last connection
        self.failed_address = ""  # where the current call has last failed; other calls may succeed there
        self.node = ""
        self.used_at = 0.0
        self.process = _process()
        self.id = os.urandom(16).hex()
        self.seq = 0
        self.abandoned_seq = 0  # of the last write that ended without a known outcome

    def disconnect(self) -> None:
        connection, self.connection = self.connection, None
        if connection:
            connection.close()

    __del__ = disconnect

    def __reduce__(self) -> tuple[Any, ...]:
        return _Session, ()  # a pickled or copied client must not share its ids with the original


# The sessions of a parent process are never closed, because a daemon may have reused their file descriptors.
_inherited: list[_Session] = []


class _Settings:
    """What a transport reads at each call."""

    def __init__(self, nodes: list[str], ca: Optional[str], cert: Optional[str], key: Optional[str]) -> None:
        self.nodes = nodes
        self.token: Optional[str] = None
        self.cluster = ""  # the id of the first cluster that answered; versions and leases are valid only there
        self.idle: list[_Session] = []
        self._tls_files = [path and os.path.abspath(path) for path in (ca, cert, key)]
        for path in filter(None, self._tls_files):
            os.stat(path)  # unlike the ssl module, this names a missing file
        self._exposed = [node for node in nodes if not ca and "://" not in node and not _is_loopback(node)]

    def check_token_is_safe(self) -> None:
        """Raises an error if a token would cross a network in plain text, and the endpoint does not ask for that."""
        if self._exposed:
            node = self._exposed[0]
            raise ValueError(f"the token would be sent to {node} without TLS; set KVSERVER_CA or the option ca, or "
                             f"write the endpoint as http://{node} to allow this")

    def connect(self, node: str, timeout: float) -> http.client.HTTPConnection:
        ca, cert, key = self._tls_files
        url = _split(node)
        if not ca and url.scheme != "https":
            return http.client.HTTPConnection(url.netloc, timeout=timeout)
        tls = ssl.create_default_context(cafile=ca)
        if ca:
            tls.verify_flags |= _PARTIAL_CHAIN  # the CA can be an intermediate one
        if cert:
            tls.load_cert_chain(cert, key)
        return http.client.HTTPSConnection(url.netloc, timeout=timeout, context=tls)


def _host(socket_address: Any) -> str:
    """Returns the IP address, with the scope of a link-local one. For other sockets, it returns an empty string."""
    if not isinstance(socket_address, tuple):
        return ""
    return str(socket_address[0]) + "".join(f"%{scope}" for scope in socket_address[3:] if scope)


class _Addresses:
    """The addresses of an endpoint's name, and their failures."""

    def __init__(self) -> None:
        self.found: dict[str, int] = {}  # the addresses of the last lookup, with their ports
        self.cluster = ""  # of the last response without a detour, even if it was an error
        self.latest = ""  # the address of the newest connection
        self.failed_at: dict[str, float] = {}  # by address, until its next success
        self.skipped_until: dict[str, float] = {}  # for the addresses that have not accepted a connection

    def detours(self, target: tuple[str, int], avoided: str) -> list[tuple[str, int]]:
        """Looks up the name, and returns the addresses that lead around a failed one, ordered by their last failure."""
        self._look_up(*target)
        found = self.found
        ranks = {address: math.inf if address == avoided else self.failed_at.get(address, 0) for address in found}
        failed = {address for address in found if ranks[address]}
        return [(address, found[address]) for address in sorted(found, key=ranks.__getitem__)
                if failed - {address} and _now() > self.skipped_until.get(address, 0)]

    def has_better(self, address: str) -> bool:
        """Returns whether an address has failed, and a new connection has reached one that has not."""
        return address in self.failed_at and self.latest not in self.failed_at

    def _look_up(self, host: str, port: int) -> None:
        try:
            self.found = {_host(each[4]): int(each[4][1])
                          for each in socket.getaddrinfo(host, port, 0, socket.SOCK_STREAM)}
        except OSError as error:
            if _is_interruption(error, _now(), math.inf):
                raise
            self.found = {}
        for times in self.failed_at, self.skipped_until:
            for address, moment in times.copy().items():
                # An address that has left the name can still have idle connections.
                if address not in self.found and _now() - moment > _IDLE_MAX:
                    times.pop(address, None)


def _dial_in_turn(targets: list[tuple[str, int]], timeout: float, *arguments: Any) -> socket.socket:
    for target in targets[:-1]:
        start = _now()
        try:
            return socket.create_connection(target, timeout, *arguments)
        except OSError as error:
            if _is_interruption(error, start, timeout):
                raise
    return socket.create_connection(targets[-1], timeout, *arguments)


class _Dialer:
    """Calls socket.create_connection for one connection, and notes the address that it has reached.

    Given a name, that function takes the first address that accepts connections, which a hung node does, too. After a
    failure without a response, the other addresses therefore come first. Their timeout is short, because they may drop
    packets. The connection keeps its host name, so the Host header and the check of the certificate do not change.

    An error response causes no detour. It often means that the leader hangs, and the next address may be the leader's.
    """

    def __init__(self, addresses: _Addresses, avoided: str = "") -> None:
        self.addresses = addresses
        self.avoided = avoided
        self.address = ""
        self.is_detour = False

    def end_detours(self) -> None:
        """Makes the next attempt dial the name in the usual way."""
        self.addresses.failed_at.clear()
        self.address = ""

    def _dial_detour(self, target: tuple[str, int], avoided: str, timeout: float,
                     *arguments: Any) -> Optional[socket.socket]:
        for detour in self.addresses.detours(target, avoided):
            start, short_timeout = _now(), min((timeout or math.inf) / 4, _DETOUR_TIMEOUT)
            try:
                sock = socket.create_connection(detour, short_timeout, *arguments)
            except BaseException as error:
                self.addresses.skipped_until[detour[0]] = _now() + _RECHECK_AFTER
                if not isinstance(error, OSError) or _is_interruption(error, start, short_timeout):
                    raise
            else:
                sock.settimeout(timeout)
                return sock
        return None

    def __call__(self, target: tuple[str, int], timeout: float, *arguments: Any) -> socket.socket:
        avoided, self.avoided = self.avoided, ""  # http.client dials again if the node has closed the connection
        has_failure = bool(avoided or self.addresses.failed_at)
        sock = self._dial_detour(target, avoided, timeout, *arguments) if has_failure else None
        self.is_detour = sock is not None
        if sock is None:
            # A second lookup would take as long as the first one. But a program's own function may need the name.
            dial = socket.create_connection
            is_original = getattr(dial, "__module__", "") == "socket" and not hasattr(dial, "__wrapped__")
            found = list(self.addresses.found.items()) if has_failure and is_original else []
            sock = _dial_in_turn(found or [target], timeout, *arguments)
        if hasattr(sock, "getpeername"):  # a program can replace that function
            self.address = self.addresses.latest = _host(sock.getpeername())
        return sock


def _is_interruption(error: Exception, start: float, timeout: float) -> bool:
    """Distinguishes the program's own time limit, such as a TimeoutError from a SIGALRM handler, from a socket's."""
    if isinstance(error, TimeoutError) and error.errno != errno.ETIMEDOUT:
        is_overdue = _now() - start > 0.9 * timeout - 0.01
        return not (is_overdue and type(error) is TimeoutError and str(error).endswith("timed out"))
    return isinstance(error, InterruptedError)


def _is_untrusted(error: Exception) -> bool:
    """Returns whether the error of a handshake shows a wrong certificate, or a server without TLS.

    OpenSSL's versions have different names for the latter, so this excludes what can be temporary instead: a closed
    connection, and an alert from the server.
    """
    if not isinstance(error, ssl.SSLError) or error.errno != ssl.SSL_ERROR_SSL:
        return False
    return not re.search("ALERT|EOF", getattr(error, "reason", None) or "")


def _upload(connection: http.client.HTTPConnection, request: _Request,
            data: bytes) -> Optional[http.client.HTTPResponse]:
    """Sends a request with a large body. If a final response arrives meanwhile, it stops, and returns that response.

    A node refuses a body that is too large at once, and soon closes the connection. A client that kept sending would
    see only the broken connection, and retry. Each step also has its own timeout, whereas that of one sendall() would
    limit the whole upload.
    """
    connection.request(request.method, request.target, None, {"Content-Length": str(len(data)), **request.headers})
    with contextlib.ExitStack() as cleanup:
        response = cleanup.enter_context(http.client.HTTPResponse(connection.sock))
        for start in range(0, len(data), _UPLOAD_STEP_BYTES):
            connection.sock.settimeout(0)
            try:
                received = response.fp.peek()
            except (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError):
                received = b""
            connection.sock.settimeout(request.timeout)
            if re.match(rb"HTTP/1\.. [2-5]", received):
                response.begin()
                cleanup.pop_all()
                return response
            connection.send(data[start:start + _UPLOAD_STEP_BYTES])
    return None


class _SharedInput(io.BufferedReader):
    """Stands in for the socket of several HTTPResponses. With a buffer of its own, each would swallow the next ones."""

    def makefile(self, mode: str) -> "_SharedInput":
        return self

    def close(self) -> None:
        pass


def _pipeline(connection: http.client.HTTPConnection,
              requests: list[_Request]) -> Generator[http.client.HTTPResponse, None, None]:
    """Sends small requests on an open connection without waiting in between, and yields their responses."""
    for request in requests:  # a connection object refuses a second request before the first response
        copy.copy(connection).request(request.method, request.target, request.data, request.headers)
    with connection.sock.makefile("rb", buffering=0) as raw:
        shared: Any = _SharedInput(raw)
        for _ in requests:
            with http.client.HTTPResponse(shared) as response:
                response.begin()
                response.read()
            yield response


class _Transport:
    """Sends requests, and retries them on other nodes. It has no mutex, because a fork could leave one locked."""

    def __init__(self, settings: _Settings) -> None:
        self._settings = settings
        self._failed_at: dict[str, float] = {}  # by node; calls prefer the node whose last failure is the oldest
        self._addresses: dict[str, _Addresses] = {}  # by node
        self._abandoned: set[_WriteId] = set()  # the writes that have ended, but may still be in transit
        self._pipelined: set[_WriteId] = set()  # those that a call is cancelling, so that others need not pipeline them

    def call(self, request: _Request) -> _Json:
        session = self._take_session()
        session.failed_address = ""
        try:
            session.seq += 1
            headers = {"X-Client-Id": session.id, "X-Seq": str(session.seq), "X-Token": self._settings.token,
                       "X-Cluster": self._settings.cluster, **request.headers}
            request.headers = {name: value for name, value in headers.items() if value}  # the same for all attempts
            for name in "X-Token", "Authorization":  # the error of http.client would show the secret
                value = request.headers.get(name)
                if isinstance(value, str) and _INVALID_IN_HEADER.search(value):
                    raise ValueError(f"{name}: contains a line break or another character that HTTP does not allow")
            if _has_token(request):
                self._settings.check_token_is_safe()
            if request.written_key:
                return self._write(session, request)
            return self._result(request, self._retry(session, request))
        finally:
            self._settings.idle.append(session)

    def _take_session(self) -> _Session:
        while True:
            try:
                session = self._settings.idle.pop()
            except IndexError:
                return _Session()
            if session.process == _process():
                return session
            _inherited.append(session)

    def _write(self, session: _Session, request: _Request) -> _Json:
        """Sends a write so that no abandoned write can be applied after it."""
        self._cancel_abandoned(session, request)
        previous = (session.id, session.abandoned_seq)  # a higher seq of the same id cancels this one
        try:
            result = self._result(request, self._retry(session, request))
        except BaseException:
            if request.open_attempts:
                session.abandoned_seq = session.seq
                self._abandoned.add((session.id, session.seq))
                self._abandoned.discard(previous)
            raise
        if result["ok"]:
            self._abandoned.discard(previous)
        return result

    def _cancel_abandoned(self, session: _Session, request: _Request) -> None:
        """Cancels each abandoned write of another id.

        A single cancellation finds a node that works, and reports lasting errors. The others follow in a pipeline, so
        that they share commits. Together they can take one timeout beyond the deadline. The next write does the rest.
        """
        writes = [write for write in self._abandoned.copy() if write[0] != request.headers.get("X-Client-Id")]
        _random.shuffle(writes)  # concurrent callers then share the work
        may_pipeline = True
        for write in writes:
            if write not in self._abandoned:
                continue
            response = self._retry(session, _cancellation(write, request), request)
            if not _has_cancelled(response):
                raise Error(response.describe(request), response.body.get("err_code", "bad_response"))
            self._abandoned.discard(write)
            if may_pipeline:
                may_pipeline = self._cancel_in_pipeline(session, writes, request)
            if _now() >= request.deadline + request.timeout:
                raise _Timeout(f"{request.method} {request.path}: not sent, because the client was still cancelling "
                               "earlier writes that had failed", "timeout")

    def _cancel_in_pipeline(self, session: _Session, writes: list[_WriteId], request: _Request) -> bool:
        """Cancels writes on the session's connection, until one fails or the time is up.

        Returns whether another pipeline is worth trying; True does not mean that all writes were cancelled. It is False
        after an overdue response, because a proxy that cannot pipeline would cost a timeout each time.
        """
        node, end = session.node, request.deadline + request.timeout
        unclaimed = (write for write in writes if write in self._abandoned and write not in self._pipelined)
        while session.connection and session.connection.sock and _now() < end:
            batch = list(itertools.islice(unclaimed, _PIPELINE_MAX))
            if not batch:
                break
            start, session.node = _now(), ""  # the connection cannot be reused before the last response
            responses = _pipeline(session.connection, [_cancellation(write, request) for write in batch])
            try:
                self._pipelined.update(batch)
                for write, response in zip(batch, responses):
                    if session.process != _process() or not _has_cancelled(response):
                        return True
                    self._abandoned.discard(write)
                    if _now() >= end:
                        return True
                session.node, session.used_at = node, _now()
            except (OSError, http.client.HTTPException) as error:
                if _is_interruption(error, start, request.timeout):
                    raise
                if not isinstance(error, socket.timeout):
                    return True
                self._note_failure(session, node)
                return False
            finally:
                self._pipelined.difference_update(batch)
                responses.close()
                if not session.node:
                    session.disconnect()
        return True

    def _retry(self, session: _Session, request: _Request, on_behalf_of: Optional[_Request] = None) -> _Response:
        """Tries the nodes in turn, and returns the first response that is not a temporary error."""
        untried: list[str] = []
        untrusted: dict[str, str] = {}
        has_response = False
        attempt = 0
        while True:
            attempt += 1
            untried = untried or list(self._settings.nodes)
            node = min(untried, key=lambda each: self._failed_at.get(each, 0))
            # One call that fails everywhere must not send the others away from the node that answers them.
            if node in self._failed_at and session.connection and session.node in untried:
                node = session.node
            untried.remove(node)
            due = _now() + request.wait + _SUSPECT_AFTER
            request.open_attempts += 1
            try:
                response = self._send(session, node, request)
            except BaseException:
                session.disconnect()
                if _now() > due:  # with a time limit below the timeout, no call would leave a hung node
                    self._failed_at[node] = _now()
                raise
            response.node = node
            if response.is_refused:
                request.open_attempts -= 1
            if response.status not in _TEMPORARY_STATUSES and response.body.get("err_code") != "removed":
                if attempt > 1:
                    self._failed_at.pop(node, None)
                session.dialer.addresses.failed_at.pop(session.dialer.address, None)
                if request.path == "/kv" and response.body.get("err_code") == "compacted":
                    self._failed_at[node] = _now()  # another node may have a longer history
                    session.disconnect()
                return response
            session.disconnect()
            if response.status != 0:
                session.dialer.end_detours()
            if response.is_stale and _now() < request.deadline:  # without a retry, the node may be down
                untried.insert(0, node)
            else:
                self._note_failure(session, node)

            problem = response.describe(on_behalf_of or request)
            has_response = has_response or response.status != 0
            if response.is_untrusted:
                untrusted[node] = problem
            rounds = max((len(each.found) for each in self._addresses.copy().values()), default=1)
            has_tried_all = not untried and attempt >= rounds * len(self._settings.nodes)
            if untrusted and has_tried_all and not has_response and attempt >= 3:
                # If the settings have worked before, a node that is down now may come back with a valid certificate.
                if not self._settings.cluster or untrusted.keys() == set(self._settings.nodes):
                    raise Error("; ".join(untrusted.values()), "untrusted")
            if _now() >= request.deadline:
                raise _Timeout(problem, "timeout")
            if attempt % 10 == 0:
                _log.warning("still retrying %s", problem)
            time.sleep(min(0.02 * attempt, 1))
            if _now() >= request.deadline + 30:  # after a long pause, the retry window may have passed
                raise _Timeout(problem, "timeout")

    def _note_failure(self, session: _Session, node: str) -> None:
        self._failed_at[node] = _now()
        session.failed_address = session.dialer.address
        if session.dialer.address:
            session.dialer.addresses.failed_at[session.dialer.address] = _now()

    def _connection(self, session: _Session, node: str, timeout: float) -> http.client.HTTPConnection:
        """Returns the connection of a session if it suits the next attempt, and otherwise a new one."""
        is_usable = session.node == node and _now() - session.used_at <= _IDLE_MAX
        if not is_usable or session.dialer.addresses.has_better(session.dialer.address):
            session.disconnect()
        session.node = ""  # until the whole response has been read, the connection cannot be reused
        if not session.connection:
            addresses = self._addresses.setdefault(node, _Addresses())
            session.dialer = _Dialer(addresses, session.failed_address if addresses is session.dialer.addresses else "")
            session.connection = self._settings.connect(node, timeout)
            setattr(session.connection, "_create_connection", session.dialer)
        return session.connection

    def _with_cluster(self, dialer: _Dialer, request: _Request) -> _Request:
        """Before the client's first result, names the expected cluster on a detour, so that no other one applies it."""
        if "X-Cluster" in request.headers or not dialer.addresses.cluster or not dialer.is_detour:
            return request
        return replace(request, headers={**request.headers, "X-Cluster": dialer.addresses.cluster})

    def _is_stranger(self, dialer: _Dialer, request: _Request, cluster: Optional[str]) -> bool:
        """Returns whether a detour has led to a server outside the cluster. Otherwise notes the cluster of the name."""
        if not dialer.is_detour:
            dialer.addresses.cluster = cluster if cluster and cluster.strip("0") else ""
            return False
        # Another thread may have found another cluster since the request was sent.
        expected = request.headers.get("X-Cluster") or self._settings.cluster or dialer.addresses.cluster
        return not cluster or bool(expected) and cluster != expected

    def _send(self, session: _Session, node: str, request: _Request) -> _Response:
        """Makes one attempt."""
        start, process = _now(), _process()
        previous = session.connection
        connection = self._connection(session, node, request.timeout)
        is_reused = connection is previous and bool(connection.sock)
        timeout = connection.timeout = request.timeout
        is_connected = False
        try:
            if connection.sock:
                connection.sock.settimeout(timeout)
            else:
                connection.connect()
            is_connected = True
            early_response = None
            request = self._with_cluster(session.dialer, request)
            if request.data and len(request.data) > _UPLOAD_STEP_BYTES:
                early_response = _upload(connection, request, request.data)
            else:
                connection.request(request.method, request.target, request.data, request.headers)
            if request.wait:
                timeout += request.wait
                connection.sock.settimeout(timeout)
            response = early_response or connection.getresponse()
            data = response.read()
            if early_response:
                session.disconnect()
        except (OSError, http.client.HTTPException) as error:
            if _is_interruption(error, start, timeout):
                raise
            is_untrusted = not is_connected and _is_untrusted(error)
            is_refused = is_untrusted or isinstance(error, (ConnectionRefusedError, socket.gaierror))
            is_stale = is_reused and isinstance(error, (ConnectionError, ssl.SSLEOFError, ssl.SSLZeroReturnError))
            if is_untrusted and session.dialer.is_detour:  # this says nothing about the usual address of the name
                session.dialer.end_detours()
                is_untrusted = False
            return _Response(0, repr(error), is_untrusted=is_untrusted, is_refused=is_refused, is_stale=is_stale)
        if process != _process():  # a fork copies waiting greenlets, and the response may be meant for the parent
            return _Response(0, "the process has forked during the request")
        if self._is_stranger(session.dialer, request, response.headers["X-Cluster"]):
            problem = f"the server at {session.dialer.address} does not belong to the cluster"
            session.dialer.end_detours()
            return _Response(0, problem)
        is_json = data and response.headers["Content-Type"] == "application/json"
        is_kept = is_json and request.keeps_bytes and response.status == 200
        text = "" if is_kept else data.decode(errors="replace")
        if session.dialer.is_detour and response.status == 403 and '"foreign_site"' in text:
            session.dialer.end_detours()  # this member does not accept the name
            return _Response(0, text, is_refused=True)
        session.node, session.used_at = node, _now()
        body: _Json = {}
        if is_json:
            body = {"data": data} if is_kept else json.loads(text)
        is_refused = "err_code" in body and response.status not in (500, 504)
        return _Response(response.status, text, body, response.headers, is_refused=is_refused)

    def _result(self, request: _Request, response: _Response) -> _Json:
        code = response.body.get("err_code")
        is_ok = response.status == 200 and bool(response.body)
        is_missing = code == "not_found" and request.path.startswith("/kv/")
        if not (is_ok or is_missing or response.status == 304 or code in _OUTCOMES):
            raise Error(response.describe(request), code or "bad_response")
        index = int(response.headers["X-Raft-Index"] or response.body.get("index", 0))
        if index and not self._settings.cluster:
            self._settings.cluster = response.headers.get("X-Cluster", "")
        return {"ok": is_ok, "raft_index": index, "etag": response.headers["ETag"], **response.body}


# ---- kv() ----

_shared: list[Client] = []  # if several threads create a client at once, they all use the first


def kv(method: str, path: str, body: Any = None, headers: Optional[Mapping[str, Any]] = None, **options: Any) -> _Json:
    """Calls `request` on a shared Client. The first call creates it, with the settings of the environment."""
    for name in globals().keys() & {"NODES", "CA", "TOKEN", "OUTCOMES", "cluster", "connect"}:
        raise ValueError(f"kvclient.{name} would be ignored; create a Client with your settings, and call its request")
    if not _shared:
        _shared.append(Client())
    return _shared[0].request(method, path, body, headers, **options)
