package client

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/participation"
)

// errNotTakingPart makes the Membership of a group stale.
var errNotTakingPart = fmt.Errorf("%w: the node is joining its cluster, or is cut off", ErrJoining)

// A memberList is one result of memberFeed.poll.
type memberList struct {
	members []Member
	err     error
}

// A groupFeed is the memberSource of a Membership with MembershipOptions.Group. Each member of a
// group holds a key, its node's name, in the group's keyspace. That needs no support from the other
// nodes, and the key disappears with the process even if its node keeps running.
//
// It is not safe for concurrent use.
type groupFeed struct {
	cluster  Cluster
	keyspace string

	// lists receives the result of every request to the node, even without a new list. That lets
	// next retry after an error, and notice that keys has become stale, for which a Map has no signal.
	lists   chan memberList
	fetcher sync.WaitGroup
	stop    context.CancelFunc

	latest    memberList
	keys      *Map   // nil until the keyspace has been opened
	hold      Hold   // of this node's key, or nil
	heldName  string // a client may reconnect to another node
	takesPart bool   // as of the last result of next
}

// newGroupFeed starts to fetch the node's member lists. The caller must close the feed.
func newGroupFeed(ctx context.Context, c Cluster, keyspace string) *groupFeed {
	ctx, stop := context.WithCancel(ctx)
	g := &groupFeed{cluster: c, keyspace: keyspace, lists: make(chan memberList), stop: stop}
	g.latest.err = errNotTakingPart
	g.fetcher.Go(func() {
		feed := memberFeed{cluster: c}
		for ctx.Err() == nil {
			members, err := feed.poll(ctx)
			select {
			case g.lists <- memberList{members, err}:
			case <-ctx.Done():
			}
		}
	})
	return g
}

func (g *groupFeed) close() {
	g.stop()
	g.release()
	g.fetcher.Wait()
	if g.keys != nil {
		g.keys.Close()
	}
}

// next implements memberSource.
func (g *groupFeed) next(ctx context.Context) ([]Member, error) {
	if !g.takesPart { // only now, so that the Membership gives up its keys before others take them
		g.release()
	}
	var keysChanged <-chan struct{}
	if g.keys != nil {
		keysChanged = g.keys.Changed()
	}
	select {
	case list := <-g.lists:
		if list.err != nil || len(list.members) > 0 {
			g.latest = list
		}
	case <-keysChanged:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	ctx, cancel := context.WithTimeout(ctx, memberTimeout)
	defer cancel()
	var err error
	g.takesPart, err = g.join(ctx)
	return g.latest.members, err
}

// includes implements memberSource.
func (g *groupFeed) includes(m *Member) bool {
	if m.Self {
		return g.takesPart
	}
	_, held := g.keys.Get(m.Name)
	return held
}

// join holds this node's key if the node takes part. It returns an error if the group's members
// are unknown, which is not the case while the node is merely draining.
func (g *groupFeed) join(ctx context.Context) (takesPart bool, err error) {
	if g.latest.err != nil {
		return false, g.latest.err
	}
	self, state := ownState(g.latest.members)
	if state == participation.Joining || state == participation.CutOff {
		return false, errNotTakingPart
	}
	if err := g.checkKeys(ctx); err != nil {
		return false, err
	}
	if state == participation.Draining || !self.isLive() {
		return false, nil
	}
	err = g.holdKey(ctx, self.Name)
	return err == nil, err
}

// ownState returns the member that has reported a list, and its state. A node of version 0.5
// reports no state, so the list itself has to show that the node is cut off: no other member is live,
// and one has failed without a clean stop. The staleness of the keys shows that such a node is joining.
func ownState(members []Member) (self Member, state participation.State) {
	var anyLive, anySilent bool
	for _, m := range members {
		switch {
		case m.Self:
			self = m
		case m.isLive():
			anyLive = true
		case m.Status == MemberFailed && !m.Stopped:
			anySilent = true
		}
	}
	switch {
	case self.Participation != "":
		return self, participation.State(self.Participation)
	case anySilent && !anyLive:
		return self, participation.CutOff
	}
	return self, participation.TakingPart
}

// checkKeys returns nil if g.keys is up to date.
func (g *groupFeed) checkKeys(ctx context.Context) error {
	if g.keys == nil {
		ks, err := g.cluster.Keyspace(ctx, g.keyspace)
		if err != nil {
			return err
		}
		g.keys = NewMap(ks, "", nil)
	}
	if err := g.keys.Err(); err != nil {
		return err
	}
	if _, stale := g.keys.Stale(); stale {
		return errNotTakingPart
	}
	return nil
}

// holdKey returns nil if the named key is held.
func (g *groupFeed) holdKey(ctx context.Context, name string) error {
	if g.hold != nil && !wait.Closed(g.hold.Done()) && g.heldName == name {
		return nil
	}
	g.release()
	node, ok := g.cluster.(interface {
		Hold(context.Context, HoldEntry) (Hold, error)
	})
	if !ok {
		return fmt.Errorf("%w: MembershipOptions.Group needs an embedded node or a Client, not a %T", ErrBadRequest, g.cluster)
	}
	hold, err := node.Hold(ctx, HoldEntry{Keyspace: g.keyspace, Key: name})
	if errors.Is(err, ErrFull) { // worth a retry
		err = errors.Join(ErrUnavailable, err)
	}
	if err != nil {
		return fmt.Errorf("join group %s: %w", g.keyspace, err)
	}
	g.hold, g.heldName = hold, name
	return nil
}

func (g *groupFeed) release() {
	if g.hold != nil {
		_ = g.hold.Close() // without a confirmation, the key disappears with the connection or the node
		g.hold = nil
	}
}
