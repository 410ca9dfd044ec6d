"""Serves redis-py's Lock and the library limits over HTTP. See bridge_test.go."""

import functools
import sys
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

import limits
import redis

locks: dict[str, redis.lock.Lock] = {}


@functools.cache
def connect(url: str) -> redis.Redis:
    return redis.Redis.from_url(url)


@functools.cache
def fixed_window(url: str) -> limits.strategies.RateLimiter:
    return limits.strategies.FixedWindowRateLimiter(limits.storage.storage_from_string(url))


def execute(operation: str, query: dict[str, str]) -> str:
    match operation:
        case "/lock":
            lock = connect(query["url"]).lock(query["key"], timeout=int(query["ms"]) / 1000, thread_local=False)
            if not lock.acquire(blocking=False):
                return "held"
            name = uuid.uuid4().hex
            locks[name] = lock
            return name
        case "/extend":
            locks[query["id"]].extend(60)
            locks[query["id"]].reacquire()
        case "/release":
            locks.pop(query["id"]).release()
        case "/hit":
            rate = limits.RateLimitItemPerHour(int(query["limit"]))
            return "allowed" if fixed_window(query["url"]).hit(rate, query["key"]) else "limited"
    return "ok"


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        url = urlsplit(self.path)
        try:
            status, text = 200, execute(url.path, dict(parse_qsl(url.query)))
        except redis.RedisError as err:
            status, text = 500, repr(err)
        self.send_response_only(status)
        self.end_headers()
        self.wfile.write(text.encode())


class Server(ThreadingHTTPServer):
    request_queue_size = 128


if __name__ == "__main__":
    Server(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
