package main

import (
	"strings"
	"testing"
)

func TestKeyspaceSetConsulPrefix(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		a := bed.newAgent("host-1")
		at := a.sys.machine.Host.Addr(8500)
		a.withFlags("--server", "--bootstrap-servers", "host-1", "--consul", at, "--consul-keyspace", "kv").start()
		run := func(wantCode int, want, command string) {
			t.Helper()
			r := bed.meshkv(append(strings.Fields(command), "--addr", a.http)...)
			if r.code != wantCode || !strings.Contains(r.stdout+r.stderr, want) {
				t.Fatalf("%s: exit code %d, want %d and %q:\n%s%s", command, r.code, wantCode, want, r.stdout, r.stderr)
			}
		}
		const set = "keyspace set config --consul-keyspace kv --consul-prefix "
		run(0, "", "keyspace create kv --mode strong")
		run(0, "", "put kv/app/a 1")
		run(2, "a slash at the end", set+"app")
		run(2, "two commands", set+"app/ --rate 1")
		run(0, "consul prefix", set+"app/")
		run(0, `"consul_prefix"`, "keyspace info config -o json")
		run(0, "1", "get config/a")
		run(4, "has moved", "put kv/app/a 2")
		run(0, "", "put config/a 3")
		if got := consulGet(t, bed, at, "/v1/kv/app/a?raw"); got != "3" {
			t.Errorf("app/a is %q", got)
		}
		run(0, "frozen copy", set+"none")
		run(0, "3", "get kv/app/a")
		run(0, "", "keyspace rm config")
	})
}
