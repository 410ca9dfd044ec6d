package group_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/consensus/group"
)

// A sizedFSM reports the size that the test sets.
type sizedFSM struct {
	group.FSM
	size *atomic.Uint64
}

func (f sizedFSM) Size() uint64 { return f.size.Load() }

// An idle group whose FSM has shrunk replaces both snapshots and trims its log, once. It
// still restarts with all its data.
func TestShrunkenGroupReclaimsSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var size atomic.Uint64
		var last group.Config
		c := newCluster(t, 1, []string{"g"}, func(cfg *group.Config) {
			cfg.FSM = sizedFSM{cfg.FSM, &size}
			last = *cfg
		})
		for i := range 50 {
			c.put("g", fmt.Sprintf("k%d=v", i), c.nodes...)
		}
		want := c.waitConverged("g", c.nodes...)
		settleAt := func(bytes uint64) (snapshots []string, entries uint64) {
			size.Store(bytes)
			time.Sleep(100 * time.Second)
			files, _ := os.ReadDir(filepath.Join(last.Dir, "snapshots"))
			for _, f := range files {
				snapshots = append(snapshots, f.Name())
			}
			first, _ := last.Log.FirstIndex()
			end, _ := last.Log.LastIndex()
			return snapshots, end - first + 1
		}
		for _, bytes := range []uint64{8 << 20, 0, 100 << 20, 30 << 20} {
			if snapshots, entries := settleAt(bytes); len(snapshots) > 0 || entries < 50 {
				t.Fatalf("at %d bytes: snapshots %q and %d entries, want no change", bytes, snapshots, entries)
			}
		}
		snapshots, entries := settleAt(20 << 20)
		if len(snapshots) != 2 || entries != 16 {
			t.Fatalf("after shrinking: snapshots %q and %d entries, want 2 and 16", snapshots, entries)
		}
		if later, _ := settleAt(20 << 20); !slices.Equal(later, snapshots) {
			t.Errorf("the snapshots changed again, to %s", strings.Join(later, ", "))
		}
		c.kill(c.nodes[0])
		c.start(c.nodes[0])
		if got := c.waitConverged("g", c.nodes...); got != want {
			t.Errorf("after a restart: got %q, want %q", got, want)
		}
	})
}
