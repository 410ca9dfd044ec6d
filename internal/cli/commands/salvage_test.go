package commands

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/client"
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

// damagedAgent returns a stopped agent whose database file has 1,000 keys in keyspace app, after it has
// passed the file through damage.
func damagedAgent(t *testing.T, bed *testbed, damage func(file []byte) []byte) *testAgent {
	t.Helper()
	a := bed.newAgent("host-1").start()
	bed.must("put", "app/old", "v", "--addr", a.http)
	bed.must("keyspace", "rm", "app", "--erase", "--addr", a.http) // the stored name now has a generation
	ctx, c := a.connect()
	var changes []client.Change
	for i := range 1000 {
		changes = append(changes, client.Change{Verb: client.VerbPut, Key: fmt.Sprint("k", i), Value: bytes.Repeat([]byte("v"), 100)})
	}
	if _, err := client.NewKeyspace(c, "app").Update(ctx, changes, nil); err != nil {
		t.Fatal(err)
	}
	bed.must("erase", "app/none", "--addr", a.http) // checkpoints the log
	a.stop()
	path := filepath.Join(a.dir, "meshkv.db")
	file, err := os.ReadFile(path)
	if err == nil {
		err = os.WriteFile(path, damage(file), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	return a
}

func TestSalvageOfDatabaseFile(t *testing.T) {
	for name, c := range map[string]struct {
		damage func([]byte) []byte
		want   []string
		keys   int
	}{
		"no meta pages": {func(file []byte) []byte {
			clear(file[:2*os.Getpagesize()])
			return file
		}, []string{"1000 values in keyspace app", "Lost:\n  no data"}, 1000},
		"no page headers": {func(file []byte) []byte { // only the registry has the name of the keyspace
			for at := 0; at < len(file); at += os.Getpagesize() {
				clear(file[at:][:16])
			}
			return file
		}, []string{"1000 values in keyspace app", "check these keys", `1000 keys in keyspace app#1: ["k0"`, "900 more"}, 1000},
	} {
		t.Run(name, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				a := damagedAgent(t, bed, c.damage)
				bed.meshkv("salvage", a.dir).expect(t, codeOK, c.want...)
				a.start()
				if got := strings.Count(bed.must("ls", "app", "-o", "raw", "--addr", a.http), "\n"); got != c.keys {
					t.Errorf("got %d keys, want %d", got, c.keys)
				}
			})
		})
	}
}

func TestLoneNodeStartsWithoutMetaPages(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		a := damagedAgent(t, bed, func(file []byte) []byte {
			clear(file[:2*os.Getpagesize()])
			return file
		})
		a.start()
		if got := strings.Count(bed.must("ls", "app", "-o", "raw", "--addr", a.http), "\n"); got != 1000 {
			t.Errorf("got %d keys, want 1000", got)
		}
		bed.meshkv("get", "app/k999", "--addr", a.http).expect(t, codeOK, strings.Repeat("v", 100))
	})
}

func TestSalvageNamesStrongKeyspaces(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		a := bed.startServer("host-1")
		a.stop()
		bed.meshkv("salvage", a.dir).expect(t, codeOK, "not damaged", filepath.Join(a.dir, "strong")+" were not examined")
	})
}
