"""A request function for kvserver, to copy into your project. It reads the same environment variables as kvctl."""
import http.client
import json
import logging
import os
import re
import ssl
import time
import uuid
from typing import Any, Optional
from urllib.parse import quote, urlencode, urlsplit

NODES = (os.getenv("KVSERVER_ENDPOINTS") or "127.0.0.1:7000").replace(",", " ").split()
CA, TOKEN = os.getenv("KVSERVER_CA") or None, os.getenv("KVSERVER_TOKEN")
OUTCOMES = {"condition_failed", "cas_failed", "out_of_range", "lease_not_found", "compacted"}
cluster = ""  # the id of the first cluster that answered; versions and leases are valid only there
idle: list[tuple[str, int, int, Any]] = []  # client id, last seq, node, connection; each serves one call at a time
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=idle.clear)


def connect(node: str, timeout: float) -> http.client.HTTPConnection:
    url = urlsplit(node if "://" in node else "//" + node)
    if not CA and url.scheme != "https":
        return http.client.HTTPConnection(url.netloc, timeout=timeout)
    tls = ssl.create_default_context(cafile=CA)
    if cert := os.getenv("KVSERVER_CLIENT_CERT"):
        tls.load_cert_chain(cert, os.getenv("KVSERVER_CLIENT_KEY"))
    return http.client.HTTPSConnection(url.netloc, timeout=timeout, context=tls)


def kv(method: str, path: str, body: Any = None, headers: Optional[dict[str, str]] = None, *,
       timeout: float = 7, retry_for: float = 240, **query: Any) -> dict[str, Any]:
    """Sends a JSON request, such as kv("GET", "/kv", prefix="a/"), and retries it safely with its own client id.

    Do not percent-encode `path`, and pass URL parameters as keywords. `timeout` (per attempt), `retry_for` (below 300
    for writes) and a watch's `wait` are seconds. Returns the JSON response, plus "raft_index" and "etag". Its "ok" is
    false for a missing key, 304 and OUTCOMES. Other errors raise an exception; a write may then have been applied.
    """
    global cluster
    if re.search(r"\?(raw$|raw&|(ttl|ttl_ms|lease|at|read|mode|forward|min_index)=)", path):
        raise ValueError(f"{path}: the parameters would become part of the key; pass them as keywords")
    query = {"forward": True, "mode": "sync", "read": "readindex", **{k: v for k, v in query.items() if v is not None}}
    wait = float(str(query.get("wait", 30)).removesuffix("s")) if path == "/watch" else 0
    target = quote(path) + "?" + urlencode({**query, "wait": f"{wait:.3f}s"} if path == "/watch" else query)
    data, deadline, attempts = None if body is None else json.dumps(body), time.monotonic() + wait + retry_for, 0
    try:
        client, seq, at, connection = idle.pop()
    except IndexError:
        client, seq, at, connection = uuid.uuid4().hex, 0, 0, None
    own = {"X-Client-Id": client, "X-Seq": str(seq + 1), "X-Token": TOKEN, "X-Cluster": cluster}
    headers = {name: value for name, value in {**own, **(headers or {})}.items() if value}  # the same for all attempts
    while True:
        connection = connection or connect(NODES[at], timeout)
        try:
            connection.request(method, target, data, headers)
            connection.sock.settimeout(timeout + wait)
            response = connection.getresponse()
            status, text = response.status, response.read().decode(errors="replace")
            reply = json.loads(text) if text and response.getheader("Content-Type") == "application/json" else {}
        except (OSError, http.client.HTTPException) as error:
            status, text, reply = 0, repr(error), {}
        code, problem = reply.get("err_code"), f"{method} {path} at {NODES[at]}: {text or status}"
        if status not in (0, 408, 429, 502, 503, 504) and code != "removed":
            break
        connection.close()
        at, connection, attempts = (at + 1) % len(NODES), None, attempts + 1
        if time.monotonic() >= deadline:
            idle.append((client, seq + 1, at, None))
            raise TimeoutError(problem)
        if attempts % 10 == 0:
            logging.getLogger(__name__).warning("still retrying %s", problem)
        time.sleep(min(0.02 * attempts, 1))
    idle.append((client, seq + 1, at, connection))
    is_missing = code == "not_found" and path.startswith("/kv/")
    if not (status == 200 and reply or status == 304 or is_missing or code in OUTCOMES):
        raise RuntimeError(problem)
    if index := int(response.getheader("X-Raft-Index") or reply.get("index", 0)):
        cluster = cluster or response.getheader("X-Cluster", "")
    return {"ok": status == 200, "raft_index": index, "etag": response.getheader("ETag"), **reply}
