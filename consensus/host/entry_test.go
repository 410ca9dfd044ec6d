package host

import (
	"context"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/consensus/placement"
)

// In whatever order a server hears of a log and of a keyspace in it, from the catalog or with what each had of the other when it
// was published, in the end it knows the last of both.
func TestLearnInAnyOrder(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		log := Entry{Revision: 1, Keyspace: placement.Keyspace{Name: "_log-3-1", Gen: 1, Shared: true, Voters: 3}}
		ks := Entry{Revision: 2, Keyspace: placement.Keyspace{Name: "ks", Gen: 1, Log: log.Keyspace.Name, Voters: 3}}
		told := []Entry{log, ks, ks.in(log)}
		for revision := range rapid.Uint64Range(0, 6).Draw(t, "changes") {
			switch rapid.SampledFrom([]string{"members", "recovery", "removed", "created"}).Draw(t, "change") {
			case "members":
				log.Revision, log.Keyspace.Index = revision+3, revision+3
			case "recovery":
				log.Revision = revision + 3
				log.Keyspace = placement.Recover(log.Keyspace, placement.Replica{ID: "a/1"})
			case "removed":
				ks.Revision, ks.Keyspace.Removed = revision+3, true
			case "created":
				ks.Revision, ks.Keyspace.Removed = revision+3, false
				ks.Keyspace.Gen++
			}
			told = append(told, log, ks, ks.in(log))
		}
		h := &Host{identity: new(identity), entries: make(map[string]Entry), changed: make(chan struct{}), kick: make(chan struct{}, 1)}
		for _, e := range rapid.Permutation(told).Draw(t, "order") {
			h.Learn(e)
		}
		if got, _ := h.Entry("ks"); !reflect.DeepEqual(got, ks.in(log)) {
			t.Fatalf("got  %+v\nwant %+v", got, ks.in(log))
		}
		if alone := ks.in(log).Keyspace.Alone(); !reflect.DeepEqual(alone, ks.Keyspace) {
			t.Fatalf("alone %+v\nwas   %+v", alone, ks.Keyspace)
		}
	})
}

// A call does not wait for a replica that will not be opened, but is carried out elsewhere.
func TestNoReplicaIsAwaitedInVain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ks := placement.Keyspace{Name: "ks", Gen: 1, Started: true}
		for why, change := range map[string]func(h *Host){
			"the host ends":            func(h *Host) { h.closed = true },
			"it cannot be opened":      func(h *Host) { h.failed = true },
			"it cannot go on":          func(h *Host) { h.stopped[ks.Group()] = true },
			"another server is to run": func(h *Host) { h.entries["ks"] = Entry{Revision: 2, Keyspace: ks} },
		} {
			h := &Host{identity: new(identity), entries: make(map[string]Entry), stopped: make(map[string]bool), changed: make(chan struct{}), ctx: t.Context()}
			member := ks
			member.Members = []placement.Replica{h.identity.server("").Replica()}
			h.entries["ks"] = Entry{Revision: 1, Keyspace: member}
			short, cancel := context.WithTimeout(t.Context(), time.Millisecond)
			if h.AwaitOpen(short, "ks"); short.Err() == nil {
				t.Fatal("the replica is not awaited")
			}
			cancel()
			change(h)
			long, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			if h.AwaitOpen(long, "ks"); long.Err() != nil {
				t.Errorf("%s, and a call waits", why)
			}
			cancel()
		}
	})
}
