"""Exercises python3-consul, and fails on an unexpected response.

Usage: client.py WRITING-HOST READING-HOST SCENARIO...
"""

import sys

import consul

writer, reader = (consul.Consul(host=host) for host in sys.argv[1:3])


def watch_until(query, done):
    """Repeats a blocking query until its result satisfies done."""
    index, result = query(None)
    while not done(result):
        index, result = query(index)


def keys():
    index, entry = reader.kv.get("python/a")
    assert entry is None
    assert writer.kv.put("python/a", b"\x00\xff", flags=5)
    _, entry = reader.kv.get("python/a", index=index, wait="60s")
    assert (entry["Value"], entry["Flags"]) == (b"\x00\xff", 5), entry
    assert not writer.kv.put("python/a", "x", cas=0)
    assert writer.kv.put("python/a", "", cas=entry["ModifyIndex"])
    assert reader.kv.get("python/a")[1]["Value"] is None
    assert reader.kv.get("python/", keys=True)[1] == ["python/a"]
    assert writer.kv.delete("python/", recurse=True)


def sessions():
    first = writer.session.create(name="python", ttl=60, behavior="delete", lock_delay=1)
    second = reader.session.create()
    assert writer.kv.put("python/lock", "first", acquire=first)
    assert not reader.kv.put("python/lock", "second", acquire=second)
    assert reader.session.renew(first)["Behavior"] == "delete"
    assert {first, second} <= {s["ID"] for s in reader.session.list()[1]}
    assert reader.session.destroy(first) and writer.session.destroy(second)
    assert reader.kv.get("python/lock")[1] is None
    assert reader.session.info(first)[1] is None


def services():
    def passing(index):
        return reader.health.service("python-web", passing=True, index=index)

    assert writer.agent.service.register("python-web", port=80, check=consul.Check.ttl("60s"))
    assert writer.agent.check.ttl_pass("service:python-web", notes="fine")
    watch_until(passing, lambda entries: len(entries) == 1)
    assert writer.agent.service.maintenance("python-web", "true", "upgrade")
    watch_until(passing, lambda entries: not entries)
    assert writer.agent.service.deregister("python-web")
    assert "python-web" not in writer.agent.services()


for name in sys.argv[3:]:
    {"keys": keys, "sessions": sessions, "services": services}[name]()
