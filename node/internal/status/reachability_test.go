package status

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/node/internal/peers"
)

// newMember returns a member as this node sees it. A linked member has a round-trip time.
func newMember(name, addr string, s mesh.Status, linked bool) memberPath {
	m := memberPath{Member: &peers.Member{Name: name, Addr: addr, Status: s, Inc: 1}}
	if linked {
		m.RTT = time.Millisecond
	}
	return m
}

// wantTexts checks each warning against an element of want, which lists substrings separated by "…".
func wantTexts(t *testing.T, name string, got []problem.Problem, want []string) {
	t.Helper()
	ok := len(got) == len(want)
	for i := 0; ok && i < len(want); i++ {
		for _, part := range strings.Split(want[i], "…") {
			ok = ok && strings.Contains(got[i].String(), part)
		}
	}
	if !ok {
		t.Errorf("%s: got %q, want %q", name, got, want)
	}
}

func TestFirewallWarnings(t *testing.T) {
	const alive, suspect = mesh.StatusAlive, mesh.StatusSuspect
	me := newMember("s1", "10.0.0.1:7950", alive, false)
	two := newMember("s2", "10.0.0.2:7950", alive, true)
	linked := func(name string, s client.MemberStatus) client.Member {
		return client.Member{Name: name, Status: s, RTT: time.Millisecond}
	}
	for _, c := range []struct {
		name                string
		members             []memberPath
		unresponsive, noUDP []string
		cannotReachUs       []string
		views               []peerView
		want                []string
	}{
		{name: "all is well", members: []memberPath{me, two}},
		{
			name: "no link, but others have one", members: []memberPath{me, two, newMember("s3", "10.0.0.3:7960", suspect, false)}, unresponsive: []string{"s3"},
			views: []peerView{{"s2", []client.Member{linked("s1", client.MemberAlive), linked("s3", client.MemberAlive)}}},
			want:  []string{"no link to s3 at 10.0.0.3:7960, though s2 has one…port 7960"},
		},
		{
			name: "no link, and no peer views", members: []memberPath{me, two, newMember("s3", "10.0.0.3:7950", suspect, false)}, unresponsive: []string{"s3"},
			want: []string{"no link to s3 at 10.0.0.3:7950, though it has not been declared failed"},
		},
		{
			name: "a member advertises a wrong address", members: []memberPath{me, two, newMember("s3", "10.9.9.9:7950", suspect, true)}, unresponsive: []string{"s3"}, noUDP: []string{"s3"},
			want: []string{"s3 does not answer at 10.9.9.9:7950…correct --advertise of s3"},
		},
		{
			name: "this node advertises a wrong address", members: []memberPath{me, two}, noUDP: []string{"s2"},
			views: []peerView{{"s2", []client.Member{linked("s1", client.MemberSuspect)}}},
			want:  []string{"s2 cannot reach this node at 10.0.0.1:7950…correct --advertise"},
		},
		{
			name: "a peer fails to dial this node", members: []memberPath{me, two}, cannotReachUs: []string{"s2"},
			want: []string{"s2 cannot reach this node at 10.0.0.1:7950…correct --advertise"},
		},
		{
			name: "no datagrams", members: []memberPath{me, two}, noUDP: []string{"s2", "s3", "s4"},
			views: []peerView{{"s2", []client.Member{linked("s1", client.MemberAlive)}}},
			want:  []string{"UDP…(s2, s3 and s4)…open UDP port 7950"},
		},
	} {
		wantTexts(t, c.name, firewallWarnings("s1", c.members, c.unresponsive, c.noUDP, c.cannotReachUs, c.views), c.want)
	}
}

func TestAddressWarnings(t *testing.T) {
	const alive, suspect = mesh.StatusAlive, mesh.StatusSuspect
	local := func() map[netip.Addr]bool { return map[netip.Addr]bool{netip.MustParseAddr("10.0.0.1"): true} }
	for _, c := range []struct {
		name    string
		members []memberPath // s1 is this node
		want    []string
	}{
		{"one machine", []memberPath{newMember("s1", "127.0.0.1:7950", alive, false), newMember("s2", "127.0.0.1:7960", alive, true), newMember("s3", "10.0.0.1:7950", alive, true)}, nil},
		{"loopback for others", []memberPath{newMember("s1", "127.0.1.1:7950", alive, false), newMember("s2", "10.0.0.2:7950", alive, true)},
			[]string{"this node advertises 127.0.1.1:7950, which s2 at 10.0.0.2:7950 cannot reach…--bind"}},
		{"loopback address of another member", []memberPath{newMember("s1", "10.0.0.1:7950", alive, false), newMember("s2", "127.0.0.1:7950", suspect, true)},
			[]string{"s2 advertises 127.0.0.1:7950, which only its own machine can reach"}},
		{"a wildcard", []memberPath{newMember("s1", "10.0.0.1:7950", alive, false), newMember("s2", "0.0.0.0:7950", alive, true)},
			[]string{"s2 advertises 0.0.0.0:7950, which cannot be dialed…--advertise"}},
		{"gone", []memberPath{newMember("s1", "10.0.0.1:7950", alive, false), newMember("s2", "0.0.0.0:7950", mesh.StatusFailed, false)}, nil},
	} {
		wantTexts(t, c.name, addressWarnings("s1", c.members, local), c.want)
	}
}

// Only a lasting suspicion counts as a network problem, because a member that crashes is also
// suspect for a few seconds.
func TestSuspicions(t *testing.T) {
	tracker := make(suspicions)
	now := time.Unix(1_000_000, 0)
	for _, c := range []struct {
		after  time.Duration
		status mesh.Status
		inc    uint64
		want   bool
	}{
		{0, mesh.StatusSuspect, 1, false},
		{suspectAfter / 2, mesh.StatusSuspect, 1, false},
		{time.Second, mesh.StatusAlive, 1, false},
		{suspectAfter, mesh.StatusSuspect, 1, true}, // the member flaps
		{suspectAfter, mesh.StatusSuspect, 1, true},
		{clearAfter / 2, mesh.StatusAlive, 1, true},
		{time.Second, mesh.StatusSuspect, 1, true},
		{clearAfter, mesh.StatusAlive, 1, false},
		{0, mesh.StatusSuspect, 1, false},
		{suspectAfter, mesh.StatusSuspect, 1, true},
		{0, mesh.StatusAlive, 2, false}, // the member has restarted
		{0, mesh.StatusSuspect, 2, false},
		{suspectAfter, mesh.StatusSuspect, 2, true},
		{0, mesh.StatusFailed, 2, false},
	} {
		now = now.Add(c.after)
		m := newMember("s2", "10.0.0.2:7950", c.status, true)
		m.Inc = crdt.Inc(c.inc)
		if got := tracker.update(now, []memberPath{m}); slices.Contains(got, "s2") != c.want {
			t.Fatalf("%+v: got %v", c, got)
		}
	}
	now = now.Add(time.Hour)
	for i, s := range []mesh.Status{mesh.StatusSuspect, mesh.StatusSuspect, mesh.StatusAlive} { // the link is back
		now = now.Add(suspectAfter)
		if got := tracker.update(now, []memberPath{newMember("s3", "10.0.0.3:7950", s, s == mesh.StatusAlive)}); len(got) != i%2 {
			t.Errorf("without a link, %v: got %v", s, got)
		}
	}
	suspect := []memberPath{newMember("s4", "10.0.0.4:7950", mesh.StatusSuspect, false)}
	tracker.update(now, suspect)
	tracker.update(now.Add(suspectAfter), suspect)
	if got := tracker.update(now.Add(suspectAfter), nil); len(got) > 0 {
		t.Errorf("after the member was reaped: got %v", got)
	}
}

// Among 1,000 members, SWIM takes over 10 s to declare a crashed member failed.
func TestSuspicionsInLargeCluster(t *testing.T) {
	members := slices.Repeat([]memberPath{newMember("other", "10.0.0.3:7950", mesh.StatusAlive, false)}, 1000)
	members[0] = newMember("s2", "10.0.0.2:7950", mesh.StatusSuspect, false)
	tracker, start := make(suspicions), time.Unix(1_000_000, 0)
	for after := time.Duration(0); after < time.Minute; after += 15 * time.Second {
		if got := tracker.update(start.Add(after), members); (len(got) > 0) != (after > 15*time.Second) {
			t.Errorf("after %v: got %v", after, got)
		}
	}
}
