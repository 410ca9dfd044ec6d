package group_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/consensus/group"
)

// A leader that restarts without a quorum replays what it had applied, from its snapshot
// and its log, but not the entry that it could not commit.
func TestReplay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, []string{"g"}, nil)
		c.put("g", "a=1", c.nodes...)
		c.waitConverged("g", c.nodes...)
		c.compact("g", c.nodes...)
		n := c.put("g", "b=2", c.nodes...)
		c.isolate(n)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if _, err := n.groups["g"].Propose(ctx, []byte("uncommitted=3")); !errors.Is(err, group.ErrUnknownOutcome) {
			t.Fatalf("a proposal without a quorum: %v", err)
		}
		replay := func() string {
			t.Helper()
			fsm, err := n.groups["g"].Replay(t.Context(), func() group.FSM { return newKV() })
			if err != nil {
				t.Fatal(err)
			}
			if fsm == nil {
				return "nothing"
			}
			return fsm.(*kv).state()
		}
		for range 2 { // the second restart must not lose the saved commit
			c.kill(n)
			c.start(n)
			if replayed, own := replay(), n.fsms["g"].state(); replayed != "a=1 b=2 2" || own != "a=1 1" {
				t.Errorf("replayed %q, and the replica's own FSM has %q", replayed, own)
			}
		}

		c.kill(n)
		file := filepath.Join(n.dir, "g", "commit")
		saved, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		restartWith := func(data []byte) {
			t.Helper()
			if err := os.WriteFile(file, data, 0o600); err != nil {
				t.Fatal(err)
			}
			c.start(n)
		}
		restartWith(append([]byte{saved[0] + 1}, saved[1:]...)) // the index of the uncommitted entry
		if got := replay(); got != "nothing" || n.groups["g"].RemembersCommit() {
			t.Errorf("with a damaged file: replayed %q", got)
		}

		c.kill(n)
		restartWith(saved)
		replay()
		c.put("g", "c=4", c.without(n)...)
		c.heal(n)
		c.waitConverged("g", c.nodes...)
		if got := replay(); got != "nothing" {
			t.Errorf("after catching up: replayed %q", got)
		}
	})
}
