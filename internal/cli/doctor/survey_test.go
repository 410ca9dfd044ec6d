package doctor

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/model/problem"
)

// A fleet is a fake cluster of 1,000 nodes, named n0 to n999.
type fleet struct {
	members  []client.Member
	latency  time.Duration               // of a status call
	down     func(from, to string) bool  // whether one node sees another as failed
	warnings map[string][]client.Problem // by node
	lists    atomic.Int64                // member lists served
}

func newFleet(down func(from, to string) bool) *fleet {
	f := &fleet{down: down}
	for i := range 1000 {
		f.members = append(f.members, client.Member{Name: fmt.Sprint("n", i), Addr: fmt.Sprintf("10.0.%d.%d:7950", i/250, i%250+1), Status: client.MemberAlive})
	}
	return f
}

func (f *fleet) dialer() *remote.Dialer {
	return &remote.Dialer{Addr: "10.0.0.1", Dial: func(_ context.Context, _ string, o *client.DialOptions) (remote.Node, error) {
		if o.Member == "" {
			return fleetNode{fleet: f, name: "n0"}, nil
		}
		return fleetNode{fleet: f, name: o.Member}, nil
	}}
}

type fleetNode struct {
	remote.Node
	fleet *fleet
	name  string
}

func (n fleetNode) Close() error { return nil }

func (n fleetNode) Members(context.Context) ([]client.Member, error) {
	n.fleet.lists.Add(1)
	view := slices.Clone(n.fleet.members)
	for i := range view {
		if n.fleet.down(n.name, view[i].Name) {
			view[i].Status = client.MemberFailed
		}
	}
	return view, nil
}

func (n fleetNode) Status(context.Context) (client.Status, error) {
	time.Sleep(n.fleet.latency)
	alive := 0
	for i := range n.fleet.members {
		if !n.fleet.down(n.name, n.fleet.members[i].Name) {
			alive++
		}
	}
	st := client.Status{Name: n.name, Members: map[client.MemberStatus]int{client.MemberAlive: alive}}
	if problems := n.fleet.warnings[n.name]; problems != nil {
		st.Diagnosis = &client.Diagnosis{Problems: problems, Time: time.Now()}
	}
	return st, nil
}

// Only the member that seals a keyspace knows that sealing has stalled.
func TestWarningOfOneDistantNode(t *testing.T) {
	f := newFleet(func(_, _ string) bool { return false })
	f.warnings = map[string][]client.Problem{"n777": {{Code: problem.SealingStalled, Subject: "ks", Cause: "keyspace ks: its version vector keeps growing"}}}
	e, err := Collect(t.Context(), f.dialer())
	if err != nil {
		t.Fatal(err)
	}
	if found := Summarize(Diagnose(e)); len(found) != 1 || found[0].Code != problem.SealingStalled || !slices.Equal(found[0].Nodes, []string{"n777"}) {
		t.Errorf("doctor at n0 found %+v, want the warning of n777", found)
	}
}

func TestLargeCluster(t *testing.T) {
	for _, c := range []struct {
		name           string
		down           func(from, to string) bool
		lists, skipped int
		last           string // the cause of the last problem in the summary
	}{
		{"healthy", func(_, _ string) bool { return false }, 2, 0, ""},
		{"one node reaches only its seed", func(from, to string) bool { return from == "n777" && to != from && to != "n0" },
			3, 0, "993 more findings have the code firewall. All of them concern n777"},
		{"most nodes disagree with the first", func(from, to string) bool { return to == "n777" && from != to && from != "n0" },
			1 + maxViews, 998 - (maxViews - 1), "58 more findings have the code firewall. All of them concern n777"},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := newFleet(c.down)
			e, err := Collect(t.Context(), f.dialer())
			if err != nil {
				t.Fatal(err)
			}
			if asked, lists := len(e.responding()), int(f.lists.Load()); asked != 1000 || lists != c.lists || e.SkippedViews != c.skipped {
				t.Errorf("got %d statuses, %d member lists and %d skipped; want 1000, %d and %d", asked, lists, e.SkippedViews, c.lists, c.skipped)
			}
			short, last := Summarize(Diagnose(e)), ""
			if len(short) > 0 {
				last = short[len(short)-1].Cause
			}
			if len(short) > maxSimilar+1 || last != c.last {
				t.Errorf("got %d problems, ending with %q; want %q", len(short), last, c.last)
			}
		})
	}
}

func TestCollectStatusFetchesOneMemberList(t *testing.T) {
	f := newFleet(func(_, _ string) bool { return false })
	e, err := CollectStatus(t.Context(), f.dialer(), func(m client.Member) bool { return strings.HasPrefix(m.Name, "n99") })
	if err != nil || len(e.responding()) != 11 || f.lists.Load() != 1 {
		t.Errorf("got %d statuses, %d member lists and error %v; want 11 and 1", len(e.responding()), f.lists.Load(), err)
	}
}

func TestNodesBeyondTimeoutAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(func(_, _ string) bool { return false })
		f.latency = time.Second
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		e, err := Collect(ctx, f.dialer())
		if err != nil {
			t.Fatal(err)
		}
		if got := Diagnose(e); len(got) != 1 || got[0].Code != problem.Unchecked || len(got[0].Nodes)+len(e.responding()) != 1000 {
			t.Errorf("got %v, want one problem that names every node that was not queried", got)
		}
	})
}

// A node that joined after a failure does not list the failed member, which is no evidence of a firewall.
func TestFailedMemberUnknownToNewerNode(t *testing.T) {
	e := healthy(3)
	sever(&e.Nodes[0], &e.Nodes[2])
	e.Nodes[2].setUnreachable()
	e.Nodes[2].Status = client.MemberFailed
	delete(e.Nodes[1].members, "n3")
	if got := Diagnose(e); len(got) != 1 || got[0].Code != problem.Gone {
		t.Errorf("got %v, want n3 to be gone", got)
	}
}

func TestNeighborTable(t *testing.T) {
	for subnet, want := range map[string]int{"10.0.0.1/24": 1, "10.0.0.1/30": 0, "10.1.0.1/24": 0} {
		e := healthy(8)
		e.machine.neighbors = []neighborTable{{family: "ipv4", limit: 10, subnets: []netip.Prefix{netip.MustParsePrefix(subnet)}}}
		if got := Diagnose(e); len(got) != want || want > 0 && !strings.Contains(got[0].Fix, "net.ipv4.neigh.default.gc_thresh3=32") {
			t.Errorf("subnet %s: got %v, want %d problems", subnet, got, want)
		}
	}
}

func TestInspectionOrder(t *testing.T) {
	e := healthy(5)
	e.Nodes[4].Roles = []string{"server"}
	var got []string
	for _, n := range e.inspectionOrder([]problem.Problem{{Nodes: []string{"n3"}}}, func(m client.Member) bool { return m.Name != "n2" }) {
		got = append(got, n.Name)
	}
	if want := []string{"n5", "n3", "n1", "n4"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
