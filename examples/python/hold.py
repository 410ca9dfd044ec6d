"""Keeps the key workers/python for as long as this process lives."""

import http.client
import json
import os
import time
import urllib.error
import urllib.request

API = os.environ.get("MESHKV_ADDR", "http://127.0.0.1:7951")
HEADERS = {"Authorization": f"Bearer {token}"} if (token := os.environ.get("MESHKV_ACCESS_TOKEN")) else {}


def hold(entry: dict[str, str]) -> None:
    """Holds the entry until the connection ends."""
    # The node sends a heartbeat every 15 s, so a longer silence means that it is gone.
    request = urllib.request.Request(f"{API}/v1/hold", json.dumps(entry).encode(), HEADERS)
    with urllib.request.urlopen(request, timeout=45) as response:
        for line in response:
            if json.loads(line).get("type") == "held":
                print("held", flush=True)


while True:  # an application runs this loop in a daemon thread
    try:
        hold({"keyspace": "workers", "key": "python", "value": "up"})
    except (OSError, http.client.HTTPException, json.JSONDecodeError) as error:
        if isinstance(error, urllib.error.HTTPError) and error.code < 429:
            raise  # repeating the request would not help
    time.sleep(1)
