package client

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/op"
	"github.com/meshkv/meshkv/internal/model/problem"
)

const (
	// memberTimeout limits one request for the member list, so a Membership notices a dead node
	// about as fast as the node's peers do.
	memberTimeout = op.MembersWait + 3*time.Second
	// memberBatchDelay is the pause after a changed list. It bounds the rate of requests while
	// many members change.
	memberBatchDelay = 20 * time.Millisecond
	// memberPollInterval is the pause after an error, and between requests that do not block.
	memberPollInterval = time.Second
)

// A memberFeed fetches the successive member lists of a node. It is not safe for concurrent use.
type memberFeed struct {
	cluster Cluster
	last    []Member      // the latest list; nil at first and after an error
	pause   time.Duration // before the next request
	polled  Member        // the name and incarnation of a polled node that was found ready
}

// next implements memberSource.
func (f *memberFeed) next(ctx context.Context) ([]Member, error) {
	for {
		if members, err := f.poll(ctx); err != nil || len(members) > 0 {
			return members, err
		}
	}
}

// poll makes one request, which blocks for up to op.MembersWait. It returns no members if it has
// no new list.
func (f *memberFeed) poll(ctx context.Context) ([]Member, error) {
	if err := wait.Sleep(ctx, f.pause); err != nil {
		return nil, err
	}
	members, err := f.fetch(ctx)
	if err != nil {
		f.last, f.pause, f.polled = nil, memberPollInterval, Member{}
		return nil, err
	}
	if len(members) > 0 {
		f.last = members
	}
	return members, nil
}

// includes implements memberSource.
func (*memberFeed) includes(*Member) bool { return true }

// fetch makes one request, and sets f.pause. It returns no members if it has no new list.
func (f *memberFeed) fetch(ctx context.Context) (members []Member, err error) {
	request, cancel := context.WithTimeout(ctx, memberTimeout)
	defer cancel()
	f.pause = memberPollInterval
	// A Client and an embedded node both expose their Caller through their service catalog.
	node, blocks := f.cluster.(interface{ Services() ServiceCatalog })
	if !blocks {
		if members, err = f.cluster.Members(request); err != nil {
			return nil, err
		}
		return f.identify(ctx, members)
	}
	digest := op.MembersDigest(f.last, (*Member).state)
	members, err = documentOf[[]Member](node.Services().caller.Call(request, &Call{Op: OpMembers, Key: digest}))
	switch {
	case err != nil:
	case len(members) > 0 && !slices.ContainsFunc(members, func(m Member) bool { return m.Self }): // the node is too old to block
		return f.identify(ctx, members)
	case op.MembersDigest(members, (*Member).state) != digest: // a later version may hash more, and then never blocks
		f.pause = memberBatchDelay
	}
	return members, err
}

// identify does for a polled list what a node does for a blocking query: it sets Member.Self,
// and rejects the incomplete list of a node that has just started.
func (f *memberFeed) identify(ctx context.Context, members []Member) ([]Member, error) {
	if self, listed := findMember(members, f.polled.Name); listed && self.Inc == f.polled.Inc {
		for i := range members {
			members[i].Self = members[i].Name == self.Name
		}
		return members, nil
	}
	status, err := f.cluster.Status(ctx)
	if err != nil {
		return nil, err
	}
	if !status.Ready {
		return nil, fmt.Errorf("%w: %s", ErrJoining, problem.WhyNotReady(status.NotReady))
	}
	if f.polled.Name == "" {
		f.pause = 0
	}
	f.polled = Member{Name: status.Name, Inc: status.Inc}
	return nil, nil // the list may date from before the node was ready
}

// findMember searches a list that is sorted by name.
func findMember(members []Member, name string) (Member, bool) {
	i, found := slices.BinarySearchFunc(members, name, func(m Member, name string) int { return strings.Compare(m.Name, name) })
	if !found {
		return Member{}, false
	}
	return members[i], true
}

func (m *Member) isLive() bool {
	return (m.Status == MemberAlive || m.Status == MemberSuspect) && !m.Stopped
}

func (m *Member) state() op.MemberState {
	return op.MemberState{Name: m.Name, Addr: m.Addr, APIAddr: m.APIAddr, Zone: m.Zone, Inc: m.Inc, Status: string(m.Status),
		Roles: m.Roles, Meta: m.Meta, Self: m.Self, Stopped: m.Stopped, Participation: m.Participation}
}

// updates reports whether the change from old to m is a MemberEventUpdate.
func (m *Member) updates(old *Member) bool {
	sameProcess := m.Inc == old.Inc && m.Self == old.Self
	sameAddresses := m.Addr == old.Addr && m.APIAddr == old.APIAddr
	sameLabels := m.Zone == old.Zone && slices.Equal(m.Roles, old.Roles) && maps.Equal(m.Meta, old.Meta)
	return !(sameProcess && sameAddresses && sameLabels)
}
