package commands

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

func TestHoldReportsItsMissingKey(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		a := bed.newAgent("a1").start()
		hold := bed.command("hold", "workers/a1", "up", "--addr", a.http).start()
		hold.stdout.await(t, "held")
		restart := func(free int64) string {
			a.stop()
			a.sys.machine.Disk.SetFree(free)
			a.start()
			nodetest.Settle(15 * time.Second)
			return hold.stderr.String()
		}
		if text := restart(nodetest.DiskSize); text != "" {
			t.Errorf("after an ordinary restart: got %q", text)
		}
		if text := restart(0); strings.Count(text, "\n") != 1 || !strings.Contains(text, "key workers/a1 is not held") || !strings.Contains(text, "the disk of this node") {
			t.Errorf("after a restart on a full disk: got %q, want one line with the key and the cause", text)
		}
		a.sys.machine.Disk.SetFree(nodetest.DiskSize)
		nodetest.Settle(15 * time.Second)
		if text := hold.interrupt().stderr; !strings.Contains(text, "key workers/a1 is held again") {
			t.Errorf("with free space: got %q", text)
		}
	})
}

func TestMaintenanceReportsThatItIsNotOnDisk(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "web.json"), []byte(`{"service":{"name":"web"}}`), 0o600); err != nil {
			t.Fatal(err)
		}
		a := bed.newAgent("a1").withFlags("--service-files", dir).start()
		synctest.Wait() // or the catalog's first heartbeat could recreate the directory below
		a.sys.machine.Disk.SetFree(0)
		defer a.sys.machine.Disk.SetFree(nodetest.DiskSize)
		store := filepath.Join(a.sys.machine.Disk.Dir, "services") // not even an empty file can be created there
		if err := errors.Join(os.RemoveAll(store), os.Symlink(filepath.Join(dir, "missing"), store)); err != nil {
			t.Fatal(err)
		}
		r := bed.meshkv("service", "maintenance", "web", "on", "--addr", a.http)
		if r.code != codeOK || !strings.Contains(r.stderr, "a restart would undo it") {
			t.Errorf("got %+v, want success with a note", r)
		}
	})
}
