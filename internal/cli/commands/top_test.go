package commands

import (
	"errors"
	"strings"
	"testing"
)

func TestTopShowsKeysWithoutMirror(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		addr := "--addr=" + bed.startServer("host-1").http
		bed.must("keyspace", "create", "jobs", "--mode", "strong", "--timeout", "60s", addr)
		bed.must("put", "jobs/a", "v", addr)
		if line := bed.command("top", "-o", "json", addr).start().stdout.nextLine(t); !strings.Contains(line, `{"name":"jobs","keys":1,`) {
			t.Errorf("got %s", line)
		}
	})
}

func TestTopQuitKeys(t *testing.T) {
	for keys, want := range map[string]error{"xq": errQuit, "Q": errQuit, "\x03q": errInterrupted, "abc": nil} {
		if got := awaitQuitKey(strings.NewReader(keys)); !errors.Is(got, want) {
			t.Errorf("keys %q: got %v, want %v", keys, got, want)
		}
	}
}
