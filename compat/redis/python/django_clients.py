"""Tests Django's Redis cache and its sessions. The arguments are one database's URLs at three agents."""

import sys
import time
import unittest
from concurrent.futures import ThreadPoolExecutor

import django
from django.conf import settings
from django.contrib.sessions.backends.base import UpdateError
from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import caches

ALIASES = ["default", "second", "third"]


def session_at(alias: str, key: str | None = None) -> SessionStore:
    settings.SESSION_CACHE_ALIAS = alias
    return SessionStore(key)


class Clients(unittest.TestCase):
    def test_cache(self) -> None:
        a, b, c = (caches[alias] for alias in ALIASES)
        a.set("object", {"list": [1, 2]}, 600)
        self.assertEqual(b.get("object"), {"list": [1, 2]})
        self.assertFalse(c.add("object", "other"))
        self.assertTrue(c.add("new", "first"))
        self.assertEqual(a.get_or_set("new", "second"), "first")
        self.assertTrue(b.touch("object", None))
        self.assertFalse(b.touch("absent", 600))
        a.set_many({"x": 1, "y": 2}, 600)
        self.assertEqual(b.get_many(["x", "y", "absent"]), {"x": 1, "y": 2})
        c.delete_many(["x", "y"])
        self.assertFalse(a.has_key("x"))
        self.assertTrue(b.delete("object"))
        self.assertIsNone(c.get("object"))

    def test_expiry(self) -> None:
        caches["default"].set_many({"brief": 1}, 1)
        deadline = time.monotonic() + 60
        while caches["second"].has_key("brief"):
            self.assertLess(time.monotonic(), deadline)
            time.sleep(0.05)

    def test_concurrent_increments(self) -> None:
        caches["default"].set("count", 0, 600)
        with ThreadPoolExecutor(6) as pool:
            counts = pool.map(lambda i: caches[ALIASES[i % 3]].incr("count"), range(60))
        self.assertEqual(sorted(counts), list(range(1, 61)))

    def test_logout_is_not_undone(self) -> None:
        login = session_at("default")
        login["user"] = "alice"
        login.save()
        login.cycle_key()
        key = login.session_key
        slow_request = session_at("second", key)
        self.assertEqual(slow_request["user"], "alice")
        session_at("third", key).flush()
        slow_request["page"] = 2
        self.assertRaises(UpdateError, slow_request.save)
        for alias in ALIASES:
            self.assertNotIn("user", session_at(alias, key))


if __name__ == "__main__":
    backend = "django.core.cache.backends.redis.RedisCache"
    settings.configure(
        SECRET_KEY="test",
        CACHES={alias: {"BACKEND": backend, "LOCATION": url} for alias, url in zip(ALIASES, sys.argv[1:], strict=True)},
    )
    django.setup()
    unittest.main(argv=sys.argv[:1])
