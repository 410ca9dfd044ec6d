package client

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
)

// A MemberEventType says how the set of live members has changed.
type MemberEventType string

// The types of a [MemberEvent].
const (
	// MemberEventJoin reports a member that is new, or has returned.
	MemberEventJoin MemberEventType = "join"
	// MemberEventUpdate reports a live member whose metadata, addresses, zone, roles or
	// incarnation have changed.
	MemberEventUpdate MemberEventType = "update"
	// MemberEventLeave reports a member that has stopped, failed or left, or that
	// MembershipOptions.Filter or Group no longer accepts. Member.Status and Member.Stopped say which.
	MemberEventLeave MemberEventType = "leave"
)

// A MemberEvent is one change of the live members.
type MemberEvent struct {
	Type   MemberEventType
	Member Member // the member's new state
}

// MembershipOptions configure a [Membership]. A nil pointer and zero fields select the defaults.
type MembershipOptions struct {
	// Group, if set, restricts the membership to the members that take part in the work: those at
	// which a Membership with the same Group is open, and whose node is not joining, cut off or
	// draining. Such a node owns no key. Without a Group, every live member is an owner, even a
	// plain agent, and a node that reaches no peer owns every key.
	//
	// A node whose peers are all down cannot tell that from a partition, so it owns nothing. Let a node
	// that stops for long leave the cluster instead; see node.Config.LeaveOnStop.
	//
	// The value names an eventual keyspace that has no other use. The membership holds a key in it,
	// so the node must replicate it, and a Client needs permission to read and write it.
	//
	// An embedded node is draining from when the context of node.Run is done. To hand over the keys
	// at any other time, Close the membership. A dialed node of version 0.5 counts as cut off
	// only once it has declared all other members failed.
	Group string
	// Filter, if set, restricts the membership to the members for which it returns true, such
	// as those with a role. To agree on owners, all nodes must use the same filter.
	Filter func(Member) bool
	// OnEvent is called for every change, starting with a join for each current member. Calls
	// are sequential, happen after the membership has been updated, and hold no lock. Changes
	// that happen while OnEvent runs are coalesced.
	OnEvent func(MemberEvent)
}

// A Membership tracks the live members of a cluster as one node sees them, and assigns keys to
// them. It needs no servers, and is safe for concurrent use.
//
// A member is live if it is alive or suspect, and has not announced that it is stopping. The
// slices and maps in the members that a Membership reports are shared, and must not be modified.
type Membership struct {
	opts    MembershipOptions
	cancel  context.CancelFunc
	done    chan struct{} // closed when the membership stops updating
	synced  chan struct{} // closed when the first list has been reported
	changed chan struct{} // capacity 1

	mu         sync.RWMutex // protects the fields below
	live       []Member     // sorted by name; replaced, never modified
	staleSince time.Time    // zero while the node answers
	err        error
}

// NewMembership starts tracking the members of c, which is an embedded node or a [Client] of
// one node, and returns immediately. The caller must Close the membership.
//
// In a secured cluster, a Client needs read permission on at least one service, because the
// members include their metadata.
//
// A node of version 0.4 or earlier, or a Cluster of another type, is polled once a second.
func NewMembership(c Cluster, o *MembershipOptions) *Membership {
	ctx, cancel := context.WithCancel(context.Background()) // runs until Close
	m := &Membership{opts: *copyOf(o), cancel: cancel, staleSince: time.Now(),
		done: make(chan struct{}), synced: make(chan struct{}), changed: make(chan struct{}, 1)}
	go func() {
		defer close(m.done)
		if m.opts.Group == "" {
			m.follow(ctx, &memberFeed{cluster: c})
			return
		}
		group := newGroupFeed(ctx, c, m.opts.Group)
		defer group.close()
		m.follow(ctx, group)
	}()
	return m
}

// Close stops updating the membership. It waits for a running OnEvent, so OnEvent must not
// call it. It may be called more than once.
func (m *Membership) Close() error {
	m.cancel()
	<-m.done
	return nil
}

// Live returns the live members, sorted by name. It does no I/O. Their RTT, Connection and Via may
// be out of date; Cluster.Members has the current values.
func (m *Membership) Live() []Member {
	live, _ := m.snapshot()
	return slices.Clone(live)
}

func (m *Membership) snapshot() (live []Member, stale bool) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.live, !m.staleSince.IsZero()
}

// Synced returns a channel that is closed when the membership has its first list. A starting
// node provides one when it has its cluster's member list, or has found no peer for five seconds.
// With [MembershipOptions.Group], it provides one only when it has joined its cluster.
func (m *Membership) Synced() <-chan struct{} { return m.synced }

// Changed returns a channel that receives a value after the first list, and whenever the results
// of [Membership.Live], [Membership.Owners] or [Membership.Owns] may have changed. It works
// like [Map.Changed].
func (m *Membership) Changed() <-chan struct{} { return m.changed }

// Stale reports whether the membership lacks a current list from its node, and since when. That
// is the case before the first list, while a dialed node is down or starting, and after Done.
//
// With [MembershipOptions.Group], the membership is also stale, and keeps its last list, while its
// node is joining or cut off. Without a Group, such a node reports the other members as failed.
func (m *Membership) Stale() (since time.Time, stale bool) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.staleSince, !m.staleSince.IsZero()
}

// Done returns a channel that is closed when the membership stops updating. Err returns the
// reason.
func (m *Membership) Done() <-chan struct{} { return m.done }

// Err returns nil while the membership is being updated. Afterwards it returns ErrClosed, if the
// membership, its Client or its embedded node was closed, or else the node's permanent error.
func (m *Membership) Err() error {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.err
}

// A memberSource provides the successive member lists of a Membership.
type memberSource interface {
	// next returns the next list, which is sorted by name, and may equal the previous one.
	next(context.Context) ([]Member, error)
	// includes reports whether a live member of the latest list belongs to the Membership.
	includes(*Member) bool
}

// follow applies the lists of feed until ctx is done or an error is permanent.
func (m *Membership) follow(ctx context.Context, feed memberSource) {
	for {
		all, err := feed.next(ctx)
		switch {
		case ctx.Err() != nil:
			m.markStale(ErrClosed)
			return
		case err == nil:
			m.apply(all, feed)
		case isOutage(err), errors.Is(err, context.DeadlineExceeded): // even an embedded node misses a deadline if its process is paused
			m.markStale(nil)
		default:
			m.markStale(err)
			return
		}
	}
}

// markStale records that the node provides no list. A non-nil error ends the membership.
func (m *Membership) markStale(final error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.err = final; m.staleSince.IsZero() {
		m.staleSince = time.Now()
		wait.Notify(m.changed)
	}
}

// apply makes all, which is sorted by name, the current list, and reports the changes.
func (m *Membership) apply(all []Member, feed memberSource) {
	var live []Member
	for _, member := range all {
		included := member.isLive() && feed.includes(&member)
		if included && (m.opts.Filter == nil || m.opts.Filter(member)) {
			live = append(live, member)
		}
	}
	m.mu.Lock()
	before, wasStale := m.live, !m.staleSince.IsZero()
	m.live, m.staleSince = live, time.Time{}
	m.mu.Unlock()

	events := memberEvents(before, live, all)
	if m.opts.OnEvent != nil {
		for _, ev := range events {
			m.opts.OnEvent(ev)
		}
	}
	if !wait.Closed(m.synced) {
		close(m.synced)
	}
	if wasStale || len(events) > 0 {
		wait.Notify(m.changed)
	}
}

// memberEvents returns the events that lead from one list of live members to the next. The list
// all also has the members that are not live. All lists are sorted by name.
func memberEvents(before, after, all []Member) (events []MemberEvent) {
	for _, old := range before {
		if _, stays := findMember(after, old.Name); stays {
			continue
		}
		gone, listed := findMember(all, old.Name)
		if !listed {
			gone = old
			gone.Status = MemberFailed
		} else if !gone.isLive() && len(gone.Meta) == 0 { // the metadata is deleted when a member leaves
			gone.Meta = old.Meta
		}
		events = append(events, MemberEvent{MemberEventLeave, gone})
	}
	for _, member := range after {
		if old, known := findMember(before, member.Name); !known {
			events = append(events, MemberEvent{MemberEventJoin, member})
		} else if member.updates(&old) {
			events = append(events, MemberEvent{MemberEventUpdate, member})
		}
	}
	return events
}
