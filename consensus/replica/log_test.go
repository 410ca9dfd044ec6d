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
	"github.com/meshkv/meshkv/internal/testnet"
)

// applyTo applies a batch as a shared log does, and returns the outcomes in the order of the batch that it was.
func applyTo(t require, s *states, batch []*proposal) []outcome {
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

// Whatever the order in which commands of several keyspaces come together, each keyspace is as if it were alone, and so it is after a
// snapshot, a recovery, and an end.
func TestStatesAreIndependent(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		shared := newStates(0)
		alone := make(map[string]*state)
		for range rapid.IntRange(1, 30).Draw(t, "steps") {
			id := rapid.SampledFrom([]string{"a#1", "b#1", "c#7"}).Draw(t, "keyspace")
			switch rapid.SampledFrom([]string{"begin", "batch", "batch", "batch", "end", "snapshot"}).Draw(t, "step") {
			case "begin":
				epoch := rapid.Uint64Range(0, 3).Draw(t, "epoch")
				shared.Apply(1, appendSection(nil, sectionBegin, target{id, epoch}, nil))
				if alone[id] == nil {
					alone[id] = newState(epoch)
				}
			case "end":
				shared.Apply(1, appendSection(nil, sectionEnd, target{id: id}, nil))
				delete(alone, id)
			case "snapshot":
				var stream bytes.Buffer
				snap, err := shared.Snapshot()
				if err == nil {
					err = snap(&stream)
				}
				next := newStates(0)
				next.of("gone#1").begin(0, 0) // is not in the snapshot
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
						if !errors.Is(o.refused, group.ErrNotApplied) {
							t.Fatalf("a command for %s, which has not begun: %+v", to, o)
						}
						continue
					}
					want := alone[to].Apply(1, pack(batch[i:i+1])).([]outcome)[0]
					if o.refused != nil || o.result.Revision != want.result.Revision {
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
			got := shared.of(id).view()
			if !slices.Contains(ids, id) || got.Status().Revision != want.view().Status().Revision || got.Status().Keys != want.view().Status().Keys {
				t.Fatalf("%s: %+v, alone %+v", id, got.Status(), want.view().Status())
			}
		}
	})
}

// After a recovery no keyspace gives a revision again; and one that is done twice, since its end was not noted, comes to the same epoch.
func TestLogRecoveryRaises(t *testing.T) {
	const epoch = 2 // of the log
	var stream bytes.Buffer
	for range 2 {
		r := NewLogRecovery(epoch, epoch+1)
		if stream.Len() > 0 {
			if err := r.Restore(&stream); err != nil {
				t.Fatal(err)
			}
		}
		for id, own := range map[string]uint64{"a#1": 0, "b#1": 5} {
			r.Apply(1, appendSection(nil, sectionBegin, target{id, own}, nil))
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
			if got := uint64(r.(recovery).FSM.(*states).of(id).view().Status().Revision) / machine.RevisionsPerEpoch; got != want {
				t.Errorf("%s goes on in epoch %d, want %d", id, got, want)
			}
		}
	}
}

// What is not an entry of this version halts the log, once.
func TestForeignEntries(t *testing.T) {
	for name, entry := range map[string][]byte{"kind": appendSection(nil, 77, target{id: "a#1"}, nil), "cut": {sectionBegin, 9, 'a'}} {
		s, halts := newStates(0), 0
		s.halted = func(error) { halts++ }
		for range 2 {
			if err, _ := s.Apply(1, entry).(error); !errors.Is(err, errLater) {
				t.Errorf("%s: %v", name, err)
			}
		}
		if halts != 1 {
			t.Errorf("%s: halted %d times", name, halts)
		}
	}
}

// A leader that was told of a keyspace long ago does not begin it again after its end, and a member that has closed its replica keeps
// nothing of one that has not begun.
func TestBeginAsksWhetherItExists(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		r := &rig{t: t, network: testnet.New(1)}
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
		for len(log.states.ids()) > 0 {
			time.Sleep(time.Millisecond)
		}
		late := open()
		if perr := put(late); !errors.Is(perr, group.ErrNotApplied) || len(log.states.ids()) > 0 {
			t.Errorf("a put to a keyspace that has ended: %v; the log has %v", perr, log.states.ids())
		}
		err = errors.Join(err, late.Close(t.Context()))
		if n := len(log.states.all); n > 0 {
			t.Errorf("%d states are left", n)
		}
		if err := errors.Join(err, log.Close(t.Context()), m.wire.Close()); err != nil {
			t.Error(err)
		}
		m.stop()
	})
}
