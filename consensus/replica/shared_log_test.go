package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// applyTo applies a batch to a shared log. It sorts batch by keyspace, and returns the
// outcomes in that order.
func applyTo(t require, s *sharedFSM, batch []*proposal) []outcome {
	entry := packShared(batch)
	outcomes, ok := s.Apply(1, entry).([]outcome)
	if !ok || len(outcomes) != len(batch) {
		t.Fatalf("%d outcomes of %d commands", len(outcomes), len(batch))
	}
	return outcomes
}

type require interface {
	Fatalf(format string, args ...any)
}

// However the commands of several keyspaces interleave, each keyspace behaves as if it
// had its own log, including across snapshots and deletions.
func TestStatesAreIndependent(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		shared := newSharedFSM(0)
		alone := make(map[string]*state)
		for range rapid.IntRange(1, 30).Draw(t, "steps") {
			id := rapid.SampledFrom([]string{"a#1", "b#1", "c#7"}).Draw(t, "keyspace")
			switch rapid.SampledFrom([]string{"begin", "batch", "batch", "batch", "end", "snapshot"}).Draw(t, "step") {
			case "begin":
				epoch := rapid.Uint64Range(0, 3).Draw(t, "epoch")
				shared.Apply(1, appendSection(nil, sectionCreate, target{id, epoch}, nil))
				if alone[id] == nil {
					alone[id] = newState(epoch)
				}
			case "end":
				shared.Apply(1, appendSection(nil, sectionDelete, target{id: id}, nil))
				delete(alone, id)
			case "snapshot":
				var stream bytes.Buffer
				snap, err := shared.Snapshot()
				if err == nil {
					err = snap(&stream)
				}
				next := newSharedFSM(0)
				next.stateOf("gone#1").create(0, 0) // not in the snapshot, so Restore must delete it
				if err == nil {
					err = next.Restore(&stream)
				}
				if err != nil {
					t.Fatalf("snapshot: %v", err)
				}
				shared = next
			case "batch":
				var batch []*proposal
				for i := range rapid.IntRange(1, 6).Draw(t, "commands") {
					to := target{id: rapid.SampledFrom([]string{"a#1", "b#1", "c#7"}).Draw(t, "to")}
					c := machine.Command{Body: &machine.Txn{Then: []machine.Op{&machine.Put{Key: fmt.Sprint("k", i%3), Value: []byte(to.id)}}}}
					cmd, err := c.AppendBinary(nil)
					if err != nil {
						t.Fatalf("%v", err)
					}
					batch = append(batch, &proposal{to: to, cmd: cmd})
				}
				for i, o := range applyTo(t, shared, batch) {
					to := batch[i].to.id
					if alone[to] == nil {
						if !errors.Is(o.rejected, group.ErrNotApplied) {
							t.Fatalf("a command for %s, which does not exist: %+v", to, o)
						}
						continue
					}
					want := alone[to].Apply(1, pack(batch[i:i+1])).([]outcome)[0]
					if o.rejected != nil || o.result.Revision != want.result.Revision {
						t.Fatalf("%s: %+v, alone %+v", to, o, want)
					}
				}
			}
		}
		ids := shared.ids()
		if len(ids) != len(alone) {
			t.Fatalf("the log has %v, want %d", ids, len(alone))
		}
		for id, want := range alone {
			got := shared.stateOf(id).view()
			if !slices.Contains(ids, id) || got.Status().Revision != want.view().Status().Revision || got.Status().Keys != want.view().Status().Keys {
				t.Fatalf("%s: %+v, alone %+v", id, got.Status(), want.view().Status())
			}
		}
	})
}

// Recovery moves every keyspace to a new epoch, so that no revision is reissued.
// Repeating an interrupted recovery results in the same epoch.
func TestLogRecoveryRaises(t *testing.T) {
	const epoch = 2 // the log's epoch before the recovery
	var stream bytes.Buffer
	for range 2 {
		r := NewLogRecovery(epoch, epoch+1)
		if stream.Len() > 0 {
			if err := r.Restore(&stream); err != nil {
				t.Fatal(err)
			}
		}
		for id, own := range map[string]uint64{"a#1": 0, "b#1": 5} {
			r.Apply(1, appendSection(nil, sectionCreate, target{id, own}, nil))
		}
		snap, err := r.Snapshot()
		if err == nil {
			stream.Reset()
			err = snap(&stream)
		}
		if err != nil {
			t.Fatal(err)
		}
		for id, want := range map[string]uint64{"a#1": epoch + 1, "b#1": 5 + epoch + 1} {
			if got := uint64(r.(recovery).FSM.(*sharedFSM).stateOf(id).view().Status().Revision) / machine.RevisionsPerEpoch; got != want {
				t.Errorf("%s is in epoch %d, want %d", id, got, want)
			}
		}
	}
}

// An unknown or malformed entry halts the log, and the callback is called once.
func TestUnknownEntriesHaltTheLog(t *testing.T) {
	for name, entry := range map[string][]byte{"kind": appendSection(nil, 77, target{id: "a#1"}, nil), "cut": {sectionCreate, 9, 'a'}} {
		s, halts := newSharedFSM(0), 0
		s.onHalt = func(error) { halts++ }
		for range 2 {
			if err, _ := s.Apply(1, entry).(error); !errors.Is(err, errNewerVersion) {
				t.Errorf("%s: %v", name, err)
			}
		}
		if halts != 1 {
			t.Errorf("%s: halted %d times", name, halts)
		}
	}
}

// A leader with a stale view does not recreate a removed keyspace, and closing the
// replica releases its placeholder state.
func TestRemovedKeyspaceIsNotRecreated(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		r := &testCluster{t: t, network: testnet.New(1)}
		m := &member{node: "n0", addr: "n0/disk", log: &gatedLog{InmemStore: raft.NewInmemStore()}}
		var removed atomic.Bool
		log, err := OpenLog(LogConfig{
			Group: r.connect(m, dir, []group.Server{{ID: m.addr, Addr: m.addr}}), Name: groupName, Node: m.node, Calls: r,
			Ended: func(string) bool { return removed.Load() },
			Exists: func(context.Context, string) error {
				if removed.Load() {
					return errors.New("removed")
				}
				return nil
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		put := func(rep *Replica) error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			_, err := rep.Do(ctx, &machine.Txn{Then: []machine.Op{&machine.Put{Key: "k"}}}, machine.Request{})
			return err
		}
		open := func() *Replica {
			rep, err := log.Open("ks#1", Config{Name: "ks"})
			if err != nil {
				t.Fatal(err)
			}
			return rep
		}
		first := open()
		if err := put(first); err != nil {
			t.Fatal(err)
		}
		removed.Store(true)
		err = first.Close(t.Context())
		log.Tidy()
		for len(log.fsm.ids()) > 0 {
			time.Sleep(time.Millisecond)
		}
		late := open()
		if perr := put(late); !errors.Is(perr, group.ErrNotApplied) || len(log.fsm.ids()) > 0 {
			t.Errorf("put to a removed keyspace: %v; the log has %v", perr, log.fsm.ids())
		}
		err = errors.Join(err, late.Close(t.Context()))
		if n := len(log.fsm.all); n > 0 {
			t.Errorf("%d states are left", n)
		}
		if err := errors.Join(err, log.Close(t.Context()), m.wire.Close()); err != nil {
			t.Error(err)
		}
		m.stop()
	})
}
