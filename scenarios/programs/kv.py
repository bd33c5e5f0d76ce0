"""What the Python examples share: a request with retries, and the switch between the mistake and its fix."""
import http.client
import itertools
import json
import os
import sys
import time
import uuid
from typing import Any, Iterator, Optional

FIXED = "--fixed" in sys.argv
ENDPOINTS = os.environ["KVSERVER_ENDPOINTS"].split(",")
NO_RESPONSE = (OSError, http.client.HTTPException)


def nodes() -> Iterator[str]:
    """Yields the node for each attempt, and pauses between two attempts."""
    yield os.environ["KVSERVER_URL"].removeprefix("http://")
    for address in itertools.cycle(ENDPOINTS):
        time.sleep(0.05)
        yield address


def send(address: str, method: str, path: str, body: Any, headers: dict[str, str]) -> http.client.HTTPResponse:
    """Sends a request once. A follower forwards a write to the leader."""
    connection = http.client.HTTPConnection(address, timeout=10)
    path += "" if method == "GET" else "?forward=true"
    connection.request(method, path, None if body is None else json.dumps(body), headers)
    return connection.getresponse()


def call(method: str, path: str, body: Any = None, headers: Optional[dict[str, str]] = None,
         final: tuple[int, ...] = ()) -> dict[str, Any]:
    """Repeats a request until its status is below 500 or in `final`. A write is applied at most once."""
    headers = dict(headers or {})
    if method != "GET":
        headers["Idempotency-Key"] = uuid.uuid4().hex
    for address in nodes():
        try:
            response = send(address, method, path, body, headers)
            if response.status < 500 or response.status in final:
                return {"raft_index": int(response.getheader("X-Raft-Index", "0")), **json.load(response)}
        except NO_RESPONSE:
            pass
    raise AssertionError("nodes() has no end")
