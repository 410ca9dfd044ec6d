package commands

import (
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// A command promises an undo exactly if that undo then works.
func TestPromisesOfUndo(t *testing.T) {
	commands := map[string]struct{ args, promise string }{
		"del":      {"del --prefix ks/k", "meshkv: 'meshkv undo' can restore"},
		"undo":     {"undo ks --since BEFORE --yes", "meshkv: to undo this"},
		"rollback": {"keyspace rollback ks --to BEFORE --yes", "meshkv: to undo the rollback"},
	}
	for name, c := range commands {
		for _, mode := range []string{"eventual", "strong"} {
			for _, trouble := range []string{"none", "low disk", "no history"} {
				if trouble == "no history" && name != "del" { // the command itself needs the history
					continue
				}
				t.Run(name+"/"+mode+"/"+trouble, func(t *testing.T) {
					runTestbed(t, func(t *testing.T, bed *testbed) {
						m := bed.singleServer("s1")
						bed.mustOn(m, "keyspace", "create", "ks", "--mode", mode)
						bed.mustOn(m, "put", "ks/other", "v")
						nodetest.Settle(15 * time.Second)
						before := pause()
						bed.mustOn(m, "put", "ks/k", "value")
						since := pause()
						want := c.promise
						switch trouble {
						case "low disk":
							m.Disk.SetFree(200 << 20)
							want = "the disk was nearly full"
						case "no history":
							bed.mustOn(m, "keyspace", "set", "ks", "--history", "0")
							want = "cannot be undone"
						}
						nodetest.Settle(15 * time.Second)
						r := bed.on(m, strings.Fields(strings.ReplaceAll(c.args, "BEFORE", before))...)
						r.expect(t, codeOK, want)

						m.Disk.SetFree(1 << 34)
						nodetest.Settle(5 * time.Second)
						bed.on(m, "get", "ks/k").expect(t, codeNotFound)
						bed.on(m, "undo", "ks", "--since", since, "--yes")
						restored := bed.on(m, "get", "ks/k").code == codeOK
						if promised := strings.Contains(r.stderr, strings.TrimPrefix(c.promise, "meshkv: ")); promised != restored {
							t.Errorf("promised an undo: %v, restored: %v\n%s", promised, restored, r.stderr)
						}
					})
				})
			}
		}
	}
}

func TestHistorySaysWhatUndoSkips(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		m := bed.singleServer("s1")
		bed.mustOn(m, "put", "ks/a/plain", "v")
		nodetest.Settle(15 * time.Second)
		bed.mustOn(m, "log", "append", "ks/a/events", "entry")
		nodetest.Settle(5 * time.Second)
		if r := bed.on(m, "history", "ks/a/plain", "--since", "1h"); strings.Contains(r.stderr, "skips") {
			t.Errorf("for a plain key:\n%s", r.stderr)
		}
		bed.on(m, "history", "ks/a/events", "--since", "1h").expect(t, codeOK, "undo skips 1 change (a log)")
	})
}
