package strong

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/machine"
)

var everyKey = client.TxnGet{Key: "\x00", End: "\x00"}

func latestLevel(...string) int { return 4 }

// A leader is a state machine that feeds Followers.
type leader struct {
	*machine.Machine
	t interface{ Fatal(...any) }
}

func (l leader) apply(ops ...machine.Op) {
	cmd, err := (&machine.Command{Wall: 1000, Body: &machine.Txn{Then: ops}}).AppendBinary(nil)
	if err != nil {
		l.t.Fatal(err)
	}
	if res := l.Apply(l.Status().Applied+1, cmd); res.Err != nil {
		l.t.Fatal(res.Err)
	}
}

func (l leader) follower() *Follower {
	reply, err := rangeAt(l.View(), &client.StrongCall{Range: &everyKey})
	if err != nil {
		l.t.Fatal(err)
	}
	f := NewFollower(reply.Revision, latestLevel)
	f.Load(reply.Txn.Results[0].Entries)
	return f
}

// changes returns the changes in span from one revision to another, inclusive.
func (l leader) changes(span machine.Span, from, to uint64) (out []client.StrongChange) {
	all, err := l.Events(machine.Revision(from), 1<<30)
	if err != nil {
		l.t.Fatal(err)
	}
	for _, c := range all {
		if span.Contains(c.Key()) && uint64(c.Revision) <= to {
			out = append(out, changeOf(c))
		}
	}
	return out
}

func (l leader) feed(f *Follower) error {
	now := uint64(l.Status().Revision)
	return f.Apply(&client.StrongReply{Revision: now, Changes: l.changes(machine.Prefix(""), f.Revision()+1, now)})
}

// At every revision that it has, a Follower answers like the state machine, and it declines
// all others. So does a Follower that was rebuilt from a Dump.
func TestFollowerAnswersLikeTheStateMachine(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		l, key := leader{machine.New(), t}, rapid.SampledFrom([]string{"a", "a/1", "a/2", "b"})
		span := rapid.Custom(func(t *rapid.T) machine.Span {
			return machine.Span{Key: key.Draw(t, "key"), End: rapid.SampledFrom([]string{"", "a0", "\x00"}).Draw(t, "end")}
		})
		f := l.follower()
		oldest := f.Revision()
		t.Repeat(map[string]func(*rapid.T){
			"put": func(t *rapid.T) {
				var ops []machine.Op
				for _, k := range rapid.SliceOfNDistinct(key, 1, 3, rapid.ID).Draw(t, "keys") {
					ops = append(ops, &machine.Put{Key: k, Value: fmt.Append(nil, l.Status().Revision)})
				}
				l.apply(ops...)
			},
			"delete": func(t *rapid.T) { l.apply(&machine.Delete{Span: span.Draw(t, "span")}) },
			"feed": func(t *rapid.T) {
				if err := l.feed(f); err != nil {
					t.Fatal(err)
				}
			},
			"sync": func(*rapid.T) { f = l.follower(); oldest = f.Revision() },
			"rebuild": func(t *rapid.T) {
				var rebuilt *Follower
				for reply, err := range f.Dump() {
					if rebuilt == nil {
						rebuilt = NewFollower(reply.Revision, latestLevel)
					}
					if len(reply.Txn.Results) > 0 {
						rebuilt.Load(reply.Txn.Results[0].Entries)
					} else if err = errors.Join(err, rebuilt.Apply(&reply)); err != nil {
						t.Fatal(err)
					}
				}
				if rebuilt.Revision() != f.Revision() {
					t.Fatalf("rebuilt at revision %d, want %d", rebuilt.Revision(), f.Revision())
				}
				f = rebuilt
			},
			"range": func(t *rapid.T) {
				s, at := span.Draw(t, "span"), rapid.Uint64Range(1, f.Revision()+1).Draw(t, "revision")
				c := &client.StrongCall{Kind: client.CallRange, Local: true, Range: &client.TxnGet{Key: s.Key, End: s.End, Revision: at}}
				got, err := f.Call(context.Background(), c)
				if at < oldest || at > f.Revision() {
					if err != ErrDeclined {
						t.Fatalf("got %+v, %v; want ErrDeclined", got, err)
					}
					return
				}
				if want, _ := rangeAt(l.View(), c); err != nil || got.Revision != f.Revision() || !reflect.DeepEqual(got.Txn.Results, want.Txn.Results) {
					t.Fatalf("got %+v, %v; want %+v", got, err, want)
				}
			},
			"events": func(t *rapid.T) {
				s, from := span.Draw(t, "span"), rapid.Uint64Range(1, f.Revision()+2).Draw(t, "from")
				got, err := f.Call(context.Background(), &client.StrongCall{Kind: client.CallEvents, Range: &client.TxnGet{Key: s.Key, End: s.End}, Revision: from})
				if from <= oldest && oldest > 1 || from > f.Revision()+1 {
					if err != ErrDeclined {
						t.Fatalf("got %+v, %v; want ErrDeclined", got, err)
					}
					return
				}
				if want := l.changes(s, from, f.Revision()); err != nil || got.Revision != f.Revision() || !reflect.DeepEqual(got.Changes, want) {
					t.Fatalf("got %+v, %v; want %+v", got, err, want)
				}
			},
		})
	})
}

// A field of StrongEntry that a Follower dropped would read as zero at some nodes only.
func TestFollowerKeepsEveryField(t *testing.T) {
	in := client.StrongEntry{Key: "k", Value: []byte("v")}
	for _, field := range reflect.ValueOf(&in).Elem().Fields() {
		switch {
		case field.CanInt():
			field.SetInt(7)
		case field.CanUint():
			field.SetUint(7)
		}
	}
	if got := strongEntryOf(machineEntryOf(&in, in.Value)); !reflect.DeepEqual(got, in) {
		t.Errorf("got %+v, want %+v", got, in)
	}
}

func TestFollowerWakesOnlyAffectedCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := leader{machine.New(), t}
		f, results := l.follower(), make(chan string, 2)
		for _, key := range []string{"a", "b"} {
			go func() {
				reply, err := f.Call(t.Context(), &client.StrongCall{Kind: client.CallEvents, Range: &client.TxnGet{Key: key}, Revision: 2, Wait: 10_000})
				results <- fmt.Sprint(key, ": ", len(reply.Changes), " ", err)
			}()
		}
		time.Sleep(time.Second)
		l.apply(&machine.Put{Key: "a"})
		if err := l.feed(f); err != nil {
			t.Fatal(err)
		}
		if synctest.Wait(); len(results) != 1 || <-results != "a: 1 <nil>" {
			t.Fatal("the change did not end exactly the call on its key")
		}
		f.Close()
		if got, want := <-results, "b: 0 "+ErrDeclined.Error(); got != want {
			t.Errorf("after Close: got %q, want %q", got, want)
		}
	})
}

func TestFollowerReportsCompaction(t *testing.T) {
	l := leader{machine.New(), t}
	f := l.follower()
	for range 4 {
		l.apply(&machine.Put{Key: "a"})
	}
	if err := l.feed(f); err != nil {
		t.Fatal(err)
	}
	f.Observe(0, 4)
	if reply, err := f.Call(t.Context(), &client.StrongCall{Kind: client.CallEvents, Range: &everyKey, Revision: 3}); err != nil || reply.Compacted != 4 {
		t.Errorf("events: got %+v, %v", reply, err)
	}
	if _, err := f.Call(t.Context(), &client.StrongCall{Kind: client.CallRange, Range: &client.TxnGet{Key: "a", Revision: 3}}); !errors.Is(err, client.ErrCompacted) {
		t.Errorf("range: got %v", err)
	}
}

// Servers whose disks were rolled back reuse revisions for other changes.
func TestFollowerRejectsAnotherHistory(t *testing.T) {
	lost, current := leader{machine.New(), t}, leader{machine.New(), t}
	lost.apply(&machine.Put{Key: "a"})
	current.apply(&machine.Put{Key: "b"})
	current.apply(&machine.Put{Key: "a"})
	f := lost.follower()
	if err := current.feed(f); !errors.Is(err, machine.ErrDiverged) {
		t.Errorf("got %v, want ErrDiverged", err)
	}
	if _, err := f.Call(t.Context(), &client.StrongCall{Kind: client.CallStatus}); err != ErrDeclined {
		t.Errorf("a later call: got %v, want ErrDeclined", err)
	}
}
