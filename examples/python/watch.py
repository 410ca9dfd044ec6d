"""Keeps a copy of the keyspace "config", and prints it after each change."""

import base64
import http.client
import json
import os
import time
import urllib.error
import urllib.request
from collections.abc import Iterator

API = os.environ.get("MESHKV_ADDR", "http://127.0.0.1:7951")
HEADERS = {"Authorization": f"Bearer {token}"} if (token := os.environ.get("MESHKV_ACCESS_TOKEN")) else {}


def states(keyspace: str) -> Iterator[dict[str, bytes]]:
    """Yields the keys after the snapshot and after each change, until the connection ends."""
    keys: dict[str, bytes] = {}
    synced = False
    # The node sends a heartbeat every 15 s, so a longer silence means that it is gone.
    request = urllib.request.Request(f"{API}/v1/watch/{keyspace}", headers=HEADERS)
    with urllib.request.urlopen(request, timeout=45) as response:
        for line in response:
            match json.loads(line):
                case {"type": "put", "entry": {"key": key, "value": value}}:
                    keys[key] = base64.b64decode(value)
                case {"type": "delete", "entry": {"key": key}}:
                    keys.pop(key, None)
                case {"type": "resync"}:  # a new snapshot follows
                    keys, synced = {}, False
                case {"type": "synced"}:
                    synced = True
                case _:
                    continue
            if synced:
                yield keys


while True:
    try:
        for state in states("config"):
            print(json.dumps({key: value.decode(errors="replace") for key, value in state.items()}), flush=True)
    except (OSError, http.client.HTTPException, json.JSONDecodeError) as error:
        if isinstance(error, urllib.error.HTTPError) and error.code < 429:
            raise  # repeating the request would not help
    time.sleep(1)
