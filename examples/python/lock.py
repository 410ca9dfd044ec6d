"""Holds the lock jobs/report until stdin ends. The keyspace "jobs" must be strong."""

import json
import os
import sys
import threading
import urllib.error
import urllib.request
from typing import Any

API = os.environ.get("MESHKV_ADDR", "http://127.0.0.1:7951")
HEADERS = {"Authorization": f"Bearer {token}"} if (token := os.environ.get("MESHKV_ACCESS_TOKEN")) else {}


def call(method: str, path: str, body: object = None, timeout: float = 5) -> Any:
    data = None if body is None else json.dumps(body).encode()
    with urllib.request.urlopen(urllib.request.Request(f"{API}/v1/{path}", data, HEADERS, method=method), timeout=timeout) as response:
        return json.load(response)


def keep_alive(session: str, done: threading.Event) -> None:
    """Renews the session, or ends the process before the session's 15 s can have passed."""
    try:
        while not done.wait(3):
            call("PUT", f"session/jobs/{session}")
    except Exception as error:
        if not done.is_set():
            print("the lock may be lost:", error, file=sys.stderr)
            os._exit(4)


def acquire(session: str) -> int:
    """Waits for the lock, and returns its fencing token."""
    while True:
        try:
            return int(call("POST", "lock/jobs/report", {"session": session, "wait": "60s"}, timeout=75)["token"])
        except urllib.error.HTTPError as error:
            if json.load(error)["error"]["code"] != "conflict":  # conflict means that the lock is still held
                raise


session, done = call("POST", "session/jobs", {"ttl": "15s"})["id"], threading.Event()
threading.Thread(target=keep_alive, args=(session, done), daemon=True).start()
try:
    print("locked with fencing token", acquire(session), flush=True)
    sys.stdin.read()  # the work goes here, and passes the token to the protected resource
finally:
    done.set()
    call("DELETE", f"session/jobs/{session}")  # releases the lock
