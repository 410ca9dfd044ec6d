"""Exercises the Python clients etcd3gw (JSON) and etcd3 (gRPC) against HOST:PORT, and fails on an unexpected response."""

import sys
import threading

import etcd3
import etcd3gw

host, port = sys.argv[1].split(":")


def later(put):
    """Makes a put in the background, for a caller that is about to block on a watch."""
    threading.Timer(0.2, put).start()


def json_client():
    c = etcd3gw.Etcd3Client(host=host, port=int(port), timeout=20, api_path="/v3/")
    assert c.status()["version"].startswith("3.") and c.members()
    c.put("json/a", "1")
    assert c.get("json/a") == [b"1"]
    assert [k["key"] for _, k in c.get_prefix("json/")] == [b"json/a"]
    assert c.replace("json/a", "1", "2") and not c.replace("json/a", "1", "3")
    assert c.create("json/b", "x") and not c.create("json/b", "y")
    lease = c.lease(ttl=30)
    c.put("json/leased", "x", lease=lease)
    assert lease.keys() == [b"json/leased"] and lease.refresh() == 30
    lease.revoke()
    assert c.get("json/leased") == []
    with c.lock("json/lock", ttl=10) as lock:
        assert lock.is_acquired()
    events, cancel = c.watch("json/watched")
    later(lambda: c.put("json/watched", "seen"))
    assert next(events)["kv"]["value"] == b"seen"
    cancel()
    assert c.delete("json/a") and not c.delete("json/none")
    c.delete_prefix("json/")


def grpc_client():
    c = etcd3.client(host=host, port=int(port), timeout=20)
    c.put("grpc/a", "1")
    assert c.get("grpc/a")[0] == b"1"
    done, _ = c.transaction(
        compare=[c.transactions.value("grpc/a") == "1", c.transactions.version("grpc/a") > 0],
        success=[c.transactions.put("grpc/a", "2")],
        failure=[],
    )
    assert done and c.replace("grpc/a", "2", "3")
    assert c.put_if_not_exists("grpc/b", "x") and not c.put_if_not_exists("grpc/b", "x")
    assert [m.key for _, m in c.get_prefix("grpc/", sort_order="descend")] == [b"grpc/b", b"grpc/a"]
    lease = c.lease(30)
    c.put("grpc/leased", "x", lease=lease)
    assert lease.granted_ttl == 30 and lease.keys == [b"grpc/leased"]
    lease.refresh()
    lease.revoke()
    assert c.get("grpc/leased")[0] is None
    with c.lock("grpc", ttl=10) as lock:
        assert lock.is_acquired()
    events, cancel = c.watch_prefix("grpc/watched/")
    later(lambda: c.put("grpc/watched/1", "seen"))
    assert next(events).value == b"seen"
    cancel()
    assert list(c.members) and c.status().version and c.hash() and not list(c.list_alarms())
    c.delete_prefix("grpc/")


json_client()
grpc_client()
