package commands

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// A lone node does not start without a word after it has lost data while it was stopped.
func TestSalvageAfterCleanStop(t *testing.T) {
	for name, c := range map[string]struct {
		damage func(db, log string) error
		want   string
	}{
		"shortened log": {func(_, log string) error {
			info, err := os.Stat(log)
			if err != nil {
				return err
			}
			return os.Truncate(log, info.Size()-5)
		}, "an unknown number of the latest writes and deletes"},
		"no store": {func(db, log string) error { return errors.Join(os.Remove(db), os.Remove(log)) }, "Kept:\n  no values\n"},
	} {
		t.Run(name, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				a := bed.newAgent("host-1").start()
				bed.must("put", "app/k", "v", "--durable", "--addr", a.http)
				a.stop()
				logs, _ := filepath.Glob(filepath.Join(a.dir, "wal-*.log"))
				if len(logs) != 1 {
					t.Fatalf("got the segments %q, want one", logs)
				}
				if err := c.damage(filepath.Join(a.dir, "meshkv.db"), logs[0]); err != nil {
					t.Fatal(err)
				}
				if a.tryStart() || !strings.Contains(a.log.String(), "meshkv salvage") {
					t.Fatalf("the node did not refuse to start:\n%s", a.log)
				}
				if got := bed.must("salvage", a.dir); !strings.Contains(got, c.want) || !strings.Contains(got, "deleted keys may be back") {
					t.Errorf("got %q, want %q and a warning about deleted keys", got, c.want)
				}
				a.start()
			})
		})
	}
}
