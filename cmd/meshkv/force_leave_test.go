package main

import (
	"strings"
	"testing"
)

// force-leave removes a failed member, and rejects a live or unknown one.
func TestForceLeave(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		agents := bed.threeAgents()
		one, three := agents[0], agents[2]
		if r := bed.meshkv("force-leave", "host-3", "--addr", one.http); r.code != codeUsage || !strings.Contains(r.stderr, "alive") {
			t.Errorf("alive: %+v", r)
		}
		if r := bed.meshkv("force-leave", "nobody", "--addr", one.http); r.code != codeNotFound {
			t.Errorf("nobody: %+v", r)
		}
		three.kill()
		one.awaitStatus("host-3", "failed")
		if got := bed.must("force-leave", "host-3", "--addr", one.http); got != "host-3 was given up\n" {
			t.Errorf("got %q", got)
		}
		one.awaitStatus("host-3", "left")
		agents[1].awaitStatus("host-3", "left")

		bed.must("put", "net/k", "v", "--addr", one.http)
		if got := bed.must("keyspace", "allow-drops", "net", "--for", "30s", "-o", "raw", "--addr", one.http); got != "net\n" {
			t.Errorf("allow-drops: got %q", got)
		}
		if r := bed.meshkv("keyspace", "allow-drops", "net", "--for", "2h", "--addr", one.http); r.code == codeOK {
			t.Errorf("for two hours: %+v", r)
		}
		if r := bed.meshkv("keyspace", "allow-drops", "none", "--addr", one.http); r.code != codeNotFound {
			t.Errorf("no such keyspace: %+v", r)
		}
	})
}
