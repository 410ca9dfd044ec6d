package mesh

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/gossip/mesh/internal/paths"
	"github.com/meshkv/meshkv/gossip/mesh/internal/relays"
	"github.com/meshkv/meshkv/gossip/mesh/internal/swim"
	"github.com/meshkv/meshkv/gossip/overlay"
	"github.com/meshkv/meshkv/internal/model/protocol"
)

// largeRoster returns a roster with n live members, which wants no links.
func largeRoster(n int) *roster {
	r := testRoster("m", 5)
	r.setWant(nil)
	for i := range n {
		r.updateMember(epoch, member(fmt.Sprint("n", i), 1, StatusAlive))
	}
	drain(r)
	r.tick(epoch, 9)
	return r
}

func TestTickSkipsDormantMembers(t *testing.T) {
	r := largeRoster(1000)
	version := r.version
	r.setWant([]string{"n1"})
	r.linkUp(epoch, peer("n2", 1), false)
	expect(t, "actions", kinds(r.tick(epoch, 9)), []string{"dial n1:1"})
	if active := len(r.activeRecords()); active != 2 || r.alive != 1000 || r.version != version {
		t.Errorf("%d active records, %d live members and %d changes; want 2, 1000 and 0", active, r.alive, r.version-version)
	}
}

// A node behind NAT finds the best relays among all members, but visits few of them per tick.
func TestRelayChoiceSkipsDormantMembers(t *testing.T) {
	r := largeRoster(1000)
	for _, m := range r.members() {
		m.Level = protocol.Relays
		r.updateMember(epoch, m)
	}
	for range 5 {
		want := overlay.Relays("m", r.relayCandidates(r.order), relays.Max)
		r.relays.Choose(epoch, relays.Need{Candidates: r.relayCandidates(r.relayRecords())}, func(string) relays.Link { return relays.Link{} })
		expect(t, "relays", r.relays.Wanted(), want)
		r.tick(epoch, 9)
		visited := r.relayRecords()
		if allocs := testing.AllocsPerRun(1, func() { r.activeRecords() }); allocs > 0 || len(visited) > 20 {
			t.Fatalf("%d records are visited; all are scanned again: %v", len(visited), allocs > 0)
		}
		r.records[want[0]].fails = maxRelayDialFailures
	}
}

// The cost of a push/pull grows with the cluster, so a node starts fewer of them.
func TestPushPullsSlowDownInLargeClusters(t *testing.T) {
	r := largeRoster(1000)
	for i := range 100 {
		r.linkUp(epoch, peer(fmt.Sprint("unknown", i), 1), false)
	}
	joins := 0
	for d := time.Duration(0); d < 30*time.Second; d += controlTick {
		for _, a := range r.tick(epoch.Add(d), 9) {
			if a.kind == actJoin {
				joins++
			}
		}
	}
	if joins < maxPulls || joins > 25 {
		t.Errorf("%d push/pulls in 30 s, want %d to 25", joins, maxPulls)
	}
}

// The cached records and the version agree with a scan of all records after any history.
func TestActiveRecordsMatchScan(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		r, now := testRoster("m", 5), epoch
		r.self.level = 2
		names := rapid.SampledFrom([]string{"a", "b", "c"})
		for range rapid.IntRange(1, 40).Draw(t, "steps") {
			before, version := r.members(), r.version
			name, inc := names.Draw(t, "name"), rapid.Uint64Range(0, 2).Draw(t, "inc")
			switch rapid.IntRange(0, 10).Draw(t, "step") {
			case 0, 1:
				m := member(name, inc, rapid.SampledFrom([]Status{StatusAlive, StatusAlive, StatusFailed, StatusLeft, StatusReaped}).Draw(t, "status"))
				m.Level = int(inc)
				r.updateMember(now, m)
			case 2:
				r.linkUp(now, peer(name, inc+1), true)
			case 3:
				r.linkDown(now, name)
			case 4:
				r.setWant(rapid.SliceOfN(names, 0, 2).Draw(t, "want"))
			case 5:
				r.noteBye(name, inc)
			case 6:
				r.noteClaim(now, name, claim{"elsewhere:1", inc + 1})
			case 7:
				r.orphanAll(now)
			case 8:
				drain(r)
			case 10:
				r.pinged(now, name, rapid.SampledFrom([]swim.PingEvent{swim.AckedOverUDP, swim.AckedOverTCP, swim.TimedOut}).Draw(t, "ping"), paths.Route{})
			case 9:
				now = now.Add(10 * time.Second)
				r.tick(now, 9)
				r.dialed(now, name, false)
			}
			if r.version == version && !slices.EqualFunc(before, r.members(), Member.equal) {
				t.Fatalf("the members changed from %v to %v, but the version did not", before, r.members())
			}
			level := r.self.level
			for _, m := range r.members() {
				if m.Inc != 0 && m.Status != StatusLeft {
					level = min(level, m.Level)
				}
			}
			for _, rec := range r.order {
				if rec.link != nil {
					level = min(level, rec.link.peer.level)
				}
				if !r.dormant(rec) && !slices.Contains(r.activeRecords(), rec) {
					t.Fatalf("%s needs work, but is not active", rec.member.Name)
				}
			}
			if got := r.level(); got != level {
				t.Fatalf("level %d, want %d", got, level)
			}
		}
	})
}
