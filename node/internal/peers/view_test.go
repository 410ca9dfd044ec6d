package peers

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/holdings"
)

var epoch = time.Unix(1_800_000_000, 0)

func listed(name string, inc uint64, status mesh.Status) mesh.Member {
	return mesh.Member{Name: name, Inc: inc, Status: status, Level: protocol.Latest}
}

func published(name string, inc crdt.Inc, keyspaces ...string) entry {
	return entry{name: name, record: &Record{Inc: inc.String(), Keyspaces: keyspaces, Level: protocol.Latest}}
}

func closed(e entry) entry {
	e.closed = true
	return e
}

func atLevel(level int, e entry) entry {
	e.record.Level = level
	return e
}

func announcing(keyspaces ...string) map[string]linkFacts {
	return map[string]linkFacts{"b": {inc: 1, level: protocol.Latest, interest: &holdings.Interest{Named: keyspaces}}}
}

// viewAfter returns the view of node a after each of steps, which describe the other members.
func viewAfter(steps ...sources) *View {
	v := &View{started: epoch}
	for i, s := range steps {
		s.self, s.listed = "a", slices.Insert(s.listed, 0, listed("a", 1, mesh.StatusAlive))
		v = v.merge(epoch.Add(time.Duration(i)*time.Second), s)
	}
	return v
}

func names(members []*Member) (all []string) {
	for _, m := range members {
		all = append(all, m.Name)
	}
	return all
}

func TestMemberRules(t *testing.T) {
	type rules struct{ belongs, acks, mayHold, departed bool } // of member b and keyspace x
	as := func(status mesh.Status) []mesh.Member { return []mesh.Member{listed("b", 1, status)} }
	alive, holdsX := as(mesh.StatusAlive), []entry{published("b", 1, "x")}
	for _, c := range []struct {
		name  string
		steps []sources
		want  rules
	}{
		{"unknown before the sync", []sources{{}}, rules{mayHold: true}},
		{"unknown after the sync", []sources{{synced: true}}, rules{mayHold: true, departed: true}},
		{"listed, without a record", []sources{{listed: alive}}, rules{belongs: true, mayHold: true}},
		{"a replica", []sources{{listed: alive, entries: holdsX}}, rules{belongs: true, acks: true, mayHold: true}},
		{"another keyspace", []sources{{listed: alive, entries: []entry{published("b", 1, "y")}}}, rules{belongs: true}},
		{"failed", []sources{{listed: as(mesh.StatusFailed), entries: holdsX}}, rules{belongs: true, acks: true, mayHold: true}},
		{"left", []sources{{listed: as(mesh.StatusLeft), entries: holdsX}}, rules{mayHold: true, departed: true}},
		{"failed before this node started", []sources{{entries: holdsX, synced: true}}, rules{acks: true, mayHold: true}},
		{"left before this node started", []sources{{entries: []entry{closed(holdsX[0])}, synced: true}}, rules{mayHold: true, departed: true}},
		{"restarting", []sources{{listed: alive, entries: holdsX}, {listed: alive}}, rules{belongs: true, acks: true, mayHold: true}},
		{"two incarnations disagree", []sources{{listed: alive, entries: []entry{published("b", 1, "y"), published("b", 2, "x")}}}, rules{belongs: true, acks: true, mayHold: true}},
		{"an ended incarnation disagrees", []sources{{listed: alive, entries: []entry{closed(published("b", 2, "x")), published("b", 1, "y")}}}, rules{belongs: true}},
		{"linked before SWIM reports it", []sources{{links: announcing("x")}}, rules{acks: true, mayHold: true}},
		{"the link contradicts the record", []sources{{listed: alive, entries: holdsX, links: announcing("y")}}, rules{belongs: true}},
		{"unlinked before its record arrived", []sources{{listed: alive, links: announcing("x")}, {listed: alive}}, rules{belongs: true, acks: true, mayHold: true}},
	} {
		v := viewAfter(c.steps...)
		m := v.Member("b")
		if got := (rules{m.Belongs(), m.CountsForAcks("x"), m.MayHold("x"), v.Departed("b")}); got != c.want {
			t.Errorf("%s: got %+v, want %+v", c.name, got, c.want)
		}
	}
}

func TestListedIncludesUnreportedMembers(t *testing.T) {
	entries, link := []entry{published("b", 1)}, announcing()
	alive := []mesh.Member{listed("b", 1, mesh.StatusAlive)}
	for _, c := range []struct {
		name  string
		steps []sources
		age   time.Duration
		want  client.MemberStatus // of member b; empty if it is not listed
	}{
		{"only in the directory", []sources{{entries: entries}}, reportDelay, client.MemberSuspect},
		{"linked, but never reported", []sources{{entries: entries, links: link}}, reportDelay, client.MemberSuspect},
		{"a link that flaps", []sources{{entries: entries, links: link}, {entries: entries}, {entries: entries, links: link}}, reportDelay, client.MemberSuspect},
		{"joining", []sources{{entries: entries, links: link}}, reportDelay - 1, ""},
		{"joined", []sources{{entries: entries, links: link}, {listed: alive, entries: entries, links: link}}, reportDelay, client.MemberAlive},
		{"linked, without an entry", []sources{{links: link}}, reportDelay, ""},
		{"linked, with an ended incarnation", []sources{{entries: []entry{closed(entries[0])}, links: link}}, reportDelay, ""},
		{"reaped", []sources{{listed: alive, entries: entries}, {entries: entries}}, time.Hour, ""},
	} {
		var got client.MemberStatus
		for _, m := range viewAfter(c.steps...).Listed(epoch.Add(c.age)) {
			if m.Name == "b" {
				got = m.ClientStatus()
			}
		}
		if got != c.want {
			t.Errorf("%s: got status %q, want %q", c.name, got, c.want)
		}
	}
}

func TestViewLevel(t *testing.T) {
	const latest, old = protocol.Latest, protocol.Services
	older := func(status mesh.Status) []mesh.Member {
		return []mesh.Member{{Name: "b", Inc: 1, Status: status, Level: old}}
	}
	assumed := []mesh.Member{listed("b", 1, mesh.StatusFailed)} // as after Mesh.AddFailed
	for _, c := range []struct {
		name           string
		s              sources
		cluster, withB int
	}{
		{"unknown", sources{}, latest, 0},
		{"alive", sources{listed: older(mesh.StatusAlive)}, old, old},
		{"failed", sources{listed: older(mesh.StatusFailed)}, old, old},
		{"left", sources{listed: older(mesh.StatusLeft)}, latest, latest},
		{"plain serf", sources{listed: []mesh.Member{{Name: "b", Status: mesh.StatusAlive}}}, latest, 0},
		{"only linked", sources{links: map[string]linkFacts{"b": {inc: 1, level: old}}}, old, old},
		{"only in the directory", sources{entries: []entry{atLevel(old, published("b", 1))}}, latest, old},
		{"never seen", sources{listed: assumed, entries: []entry{atLevel(old, published("b", 1))}}, old, old},
		{"never seen, and older than levels in records", sources{listed: assumed, entries: []entry{atLevel(0, published("b", 1))}}, latest, 0},
	} {
		if v := viewAfter(c.s); v.Level() != c.cluster || v.Level("b") != c.withB {
			t.Errorf("%s: got levels %d and %d, want %d and %d", c.name, v.Level(), v.Level("b"), c.cluster, c.withB)
		}
	}
}

func TestHoldersOfStrongKeyspace(t *testing.T) {
	members := []mesh.Member{listed("b", 1, mesh.StatusAlive), listed("c", 1, mesh.StatusFailed), listed("d", 1, mesh.StatusAlive)}
	onServers := placement{"x": {"b", "c"}}
	for _, c := range []struct {
		name         string
		entries      []entry
		raft, mirror []string
	}{
		{"no reader", []entry{published("b", 1, "x"), published("d", 1, "y")}, []string{"b", "c"}, nil},
		{"another node reads", []entry{published("d", 1, "x")}, []string{"b", "c"}, []string{"d", "b", "c"}},
		{"only this node reads", []entry{published("a", 1, "x")}, []string{"b", "c"}, []string{"b", "c"}},
	} {
		v := viewAfter(sources{listed: members, entries: c.entries, placement: onServers})
		if raft, mirror := names(v.Holders("x")), names(v.Holders("x"+keyspace.MirrorSuffix)); !slices.Equal(raft, c.raft) || !slices.Equal(mirror, c.mirror) {
			t.Errorf("%s: got %v and the mirrors %v, want %v and %v", c.name, raft, mirror, c.raft, c.mirror)
		}
	}
}

func TestSinceIsWhenLivenessChanged(t *testing.T) {
	var steps []sources
	for i, c := range []struct {
		status mesh.Status
		since  int
	}{{mesh.StatusAlive, 0}, {mesh.StatusSuspect, 0}, {mesh.StatusFailed, 2}, {mesh.StatusFailed, 2}, {mesh.StatusAlive, 4}} {
		steps = append(steps, sources{listed: []mesh.Member{listed("b", 1, c.status)}})
		if got := viewAfter(steps...).Member("b").Since.Sub(epoch); got != time.Duration(c.since)*time.Second {
			t.Errorf("step %d: %v since %v, want since %d s", i, c.status, got, c.since)
		}
	}
}

// A consumer that applies the events between any two views arrives at the mesh's latest member
// list, and gets no event if no source has changed.
func TestEventsReproduceTheMemberList(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		statuses := rapid.SampledFrom([]mesh.Status{mesh.StatusUnknown, mesh.StatusAlive, mesh.StatusSuspect, mesh.StatusFailed, mesh.StatusLeft})
		v, got := &View{started: epoch}, make(map[string]string)
		var seen *View
		for range rapid.IntRange(1, 12).Draw(t, "steps") {
			s, want := sources{self: "a", links: make(map[string]linkFacts)}, make(map[string]string)
			for _, name := range []string{"a", "b", "c", "d"} {
				inc := rapid.Uint64Range(1, 2).Draw(t, "inc")
				if status := statuses.Draw(t, "status"); status != mesh.StatusUnknown {
					s.listed, want[name] = append(s.listed, listed(name, inc, status)), fmt.Sprint(inc, status)
				}
				for range rapid.IntRange(0, 2).Draw(t, "entries") {
					e := published(name, crdt.Inc(rapid.Uint64Range(1, 2).Draw(t, "writer")))
					e.closed = rapid.Bool().Draw(t, "closed")
					s.entries = append(s.entries, e)
				}
				if rapid.Bool().Draw(t, "linked") {
					s.links[name] = linkFacts{inc: crdt.Inc(inc)}
				}
			}
			v = v.merge(epoch, s)
			if !slices.IsSortedFunc(v.All, func(a, b *Member) int { return cmp.Compare(a.Name, b.Name) }) {
				t.Fatalf("members are not sorted: %v", names(v.All))
			}
			for ev := range v.merge(epoch.Add(time.Second), s).ChangesSince(v) {
				t.Fatalf("event without a change: %+v, %+v", ev.Old, ev.New)
			}
			if rapid.Bool().Draw(t, "skip") {
				continue
			}
			for ev := range v.ChangesSince(seen) {
				if m, changed := ev.Verdict(); changed && m.Status == mesh.StatusReaped {
					delete(got, m.Name)
				} else if changed {
					got[m.Name] = fmt.Sprint(uint64(m.Inc), m.Status)
				}
			}
			if seen = v; !maps.Equal(got, want) {
				t.Fatalf("events lead to %v, want %v", got, want)
			}
		}
	})
}
