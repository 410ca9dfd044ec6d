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

// A server ends up with the latest entries of a shared log and of a keyspace in it,
// whatever the order in which it learns their versions, merged or not.
func TestLearnInAnyOrder(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		log := Entry{Revision: 1, Keyspace: placement.Keyspace{Name: "_log-3-1", Gen: 1, Shared: true, Voters: 3}}
		ks := Entry{Revision: 2, Keyspace: placement.Keyspace{Name: "ks", Gen: 1, Log: log.Keyspace.Name, Voters: 3}}
		versions := []Entry{log, ks, ks.withLog(log)}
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
			versions = append(versions, log, ks, ks.withLog(log))
		}
		h := &Host{identity: new(identity), entries: make(map[string]Entry), groups: make(map[string]string), changed: make(chan struct{}), kick: make(chan struct{}, 1)}
		for _, e := range rapid.Permutation(versions).Draw(t, "order") {
			h.Learn(e)
		}
		if got, _ := h.Entry("ks"); !reflect.DeepEqual(got, ks.withLog(log)) {
			t.Fatalf("got  %+v\nwant %+v", got, ks.withLog(log))
		}
		if alone := ks.withLog(log).Keyspace.WithoutLog(); !reflect.DeepEqual(alone, ks.Keyspace) {
			t.Fatalf("without the log: got %+v\nwant %+v", alone, ks.Keyspace)
		}
	})
}

// AwaitOpen does not wait for a replica that will never open, so that the request can
// be forwarded instead.
func TestAwaitOpenDoesNotWaitForMissingReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ks := placement.Keyspace{Name: "ks", Gen: 1, Started: true}
		for why, change := range map[string]func(h *Host){
			"the host is closed":                        func(h *Host) { h.closed = true },
			"the replica failed to open":                func(h *Host) { h.failed = true },
			"the replica halted":                        func(h *Host) { h.stopped[ks.Group()] = true },
			"the replica is assigned to another server": func(h *Host) { h.entries["ks"] = Entry{Revision: 2, Keyspace: ks} },
		} {
			h := &Host{identity: new(identity), entries: make(map[string]Entry), stopped: make(map[string]bool), changed: make(chan struct{}), ctx: t.Context()}
			member := ks
			member.Members = []placement.Replica{h.identity.server("").Replica()}
			h.entries["ks"] = Entry{Revision: 1, Keyspace: member}
			short, cancel := context.WithTimeout(t.Context(), time.Millisecond)
			if h.AwaitOpen(short, "ks"); short.Err() == nil {
				t.Fatal("AwaitOpen did not wait for the replica")
			}
			cancel()
			change(h)
			long, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			if h.AwaitOpen(long, "ks"); long.Err() != nil {
				t.Errorf("%s, but AwaitOpen still waits", why)
			}
			cancel()
		}
	})
}
