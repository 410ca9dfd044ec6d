package client

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/op"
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

// MembersDigest returns a hash of everything in members that a [Membership] reacts to.
//
// Low-level API: most applications do not need this.
func MembersDigest(members []Member) string {
	h := sha256.New()
	for i := range members {
		fmt.Fprintln(h, members[i].description(), members[i].isLive())
	}
	return hex.EncodeToString(h.Sum(nil)[:16])
}

// AwaitMembers is a blocking query. It returns the result of Members once the node has a member
// list whose [MembersDigest] is not digest, or no members if the list stays the same for two
// seconds. A node of version 0.4 or earlier returns its list at once.
//
// Low-level API: most applications call [NewMembership] instead.
func (c *Client) AwaitMembers(ctx context.Context, digest string) ([]Member, error) {
	return documentOf[[]Member](c.Call(ctx, &Call{Op: OpMembers, Key: digest}))
}

// A memberWaiter is a Cluster with a blocking query for its members.
type memberWaiter interface {
	AwaitMembers(ctx context.Context, digest string) ([]Member, error)
}

// A memberFeed fetches the successive member lists of a node. It is not safe for concurrent use.
type memberFeed struct {
	cluster Cluster
	last    []Member      // the latest list; nil at first and after an error
	pause   time.Duration // before the next request
	polled  Member        // the name and incarnation of a polled node that was found ready
}

// next returns the next list, which may equal the previous one.
func (f *memberFeed) next(ctx context.Context) ([]Member, error) {
	for {
		if err := wait.Sleep(ctx, f.pause); err != nil {
			return nil, err
		}
		switch members, err := f.fetch(ctx); {
		case err != nil:
			f.last, f.pause, f.polled = nil, memberPollInterval, Member{}
			return nil, err
		case len(members) > 0:
			f.last = members
			return members, nil
		}
	}
}

// fetch makes one request, and sets f.pause. It returns no members if it has no new list.
func (f *memberFeed) fetch(ctx context.Context) (members []Member, err error) {
	request, cancel := context.WithTimeout(ctx, memberTimeout)
	defer cancel()
	f.pause = memberPollInterval
	waiter, blocks := f.cluster.(memberWaiter)
	if !blocks {
		if members, err = f.cluster.Members(request); err != nil {
			return nil, err
		}
		return f.identify(ctx, members)
	}
	digest := MembersDigest(f.last)
	members, err = waiter.AwaitMembers(request, digest)
	switch {
	case err != nil:
	case len(members) > 0 && !slices.ContainsFunc(members, func(m Member) bool { return m.Self }): // the node is too old to block
		return f.identify(ctx, members)
	case MembersDigest(members) != digest: // a later version may hash more, and then never blocks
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
		return nil, fmt.Errorf("%w: %s", ErrJoining, strings.Join(status.NotReady, "; "))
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

// description encodes the fields whose change is a MemberEventUpdate.
func (m *Member) description() string {
	return fmt.Sprintf("%q %q %q %t", []string{m.Name, m.Addr, m.APIAddr, m.Zone, m.Inc}, m.Roles, m.Meta, m.Self) // fmt sorts the keys of a map
}
