package host

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/consensus/placement"
)

// A Description is the placement entry and the current status of a strong keyspace.
type Description struct {
	Entry  Entry  `json:"entry"`
	Leader string `json:"leader"` // server name; empty if unknown
	// Term and the fields below come from the leader's replica or, if there is no
	// leader, from this server's.
	Term      uint64 `json:"term"`
	Applied   uint64 `json:"applied"` // log index
	Commit    uint64 `json:"commit"`
	Revision  uint64 `json:"revision"`
	Compacted uint64 `json:"compacted"`
	Keys      int    `json:"keys"`
	Bytes     uint64 `json:"bytes"`
	Quota     uint64 `json:"quota"`
	// Beside lists the other keyspaces that share this keyspace's Raft group, sorted by
	// name.
	Beside []string `json:"beside,omitempty"`
}

// Describe returns the status of a keyspace from its leader. Without a quorum, it
// returns what this server knows. The error matches ErrNotFound if there is no such
// keyspace.
func (h *Host) Describe(ctx context.Context, name string) (Description, error) {
	e, ok := h.Entry(name)
	if !ok || e.Keyspace.Removed {
		return Description{}, fmt.Errorf("%w: strong keyspace %s", ErrNotFound, name)
	}
	attempt, cancel := context.WithTimeout(ctx, memberTimeout)
	defer cancel()
	d, err := atLeader[Description](attempt, h, e, callDescribe, e.Keyspace.Group())
	if err != nil {
		d, _ = h.describeLocal(e.Keyspace.Group())
	}
	d.Entry, d.Beside = e, h.keyspacesInLog(&e.Keyspace)
	return d, nil
}

// describe serves callDescribe. It returns the group's status if this server leads it,
// and otherwise redirects to the leader.
func (h *Host) describe(ctx context.Context, name string) (leaderReply[Description], error) {
	_, leader, err := h.confirmLeadership(ctx, name)
	if err != nil || leader != "" {
		return leaderReply[Description]{Leader: leader}, err
	}
	d, err := h.describeLocal(name)
	return leaderReply[Description]{Value: d}, err
}

// describeLocal returns the status of a group according to the local replica.
func (h *Host) describeLocal(name string) (Description, error) {
	group := h.groupOf(name)
	if group == nil {
		return Description{}, fmt.Errorf("%w: server %s has no replica of Raft group %s", ErrNoQuorum, h.cfg.Name, name)
	}
	g, err := group.Status()
	if err != nil {
		return Description{}, err
	}
	d := Description{Leader: placement.NodeOf(g.Leader.ID), Term: g.Term, Applied: g.Applied, Commit: g.Commit}
	if r, err := h.replicaOf(name); err == nil { // fails if name is a group shared by several keyspaces, which has no data of its own
		s := r.View().Status()
		d.Revision, d.Compacted = uint64(s.Revision), uint64(s.Compacted)
		d.Keys, d.Bytes, d.Quota = s.Keys, s.Bytes, s.Quota
	}
	return d, nil
}

// awaitPollInterval is how often to poll while waiting for a membership change or an
// election.
const awaitPollInterval = 100 * time.Millisecond

// AwaitVoter waits until server is a voter of the keyspace (or is not, if voter is
// false) and no membership change is in progress.
func (h *Host) AwaitVoter(ctx context.Context, keyspace, server string, voter bool) error {
	keyspace = h.logOf(keyspace)
	return h.awaitEntries(ctx, func(all []Entry) bool {
		return slices.ContainsFunc(all, func(e Entry) bool {
			return e.Keyspace.Name == keyspace && e.Keyspace.Change == nil && slices.ContainsFunc(e.Keyspace.Members, func(m placement.Replica) bool {
				return m.Server == server && !m.Learner
			}) == voter
		})
	})
}

// AwaitDrained waits until server holds no replicas.
func (h *Host) AwaitDrained(ctx context.Context, server string) error {
	return h.awaitEntries(ctx, func(all []Entry) bool {
		return !slices.ContainsFunc(all, func(e Entry) bool {
			return !e.Keyspace.Removed && slices.ContainsFunc(e.Keyspace.Members, func(m placement.Replica) bool { return m.Server == server })
		})
	})
}

// awaitEntries polls the placement table until its entries satisfy ok.
func (h *Host) awaitEntries(ctx context.Context, ok func([]Entry) bool) error {
	for {
		all, err := askTable[[]Entry](ctx, h, callEntries, nil)
		if err == nil && ok(all) {
			return nil
		}
		if err := h.sleep(ctx, awaitPollInterval); err != nil {
			return err
		}
	}
}

// readEntries serves callEntries: it returns all placement entries from a linearizable
// read.
func (h *Host) readEntries(ctx context.Context) ([]Entry, error) {
	_, v, err := h.readTable(ctx)
	if err != nil {
		return nil, err
	}
	return h.entriesOf(v)
}

// unregisteredVoter reconstructs the record of a server that holds a replica, but
// failed before it registered. The record lets an operator decommission the server.
func (h *Host) unregisteredVoter(name string) (placement.Server, bool) {
	for _, e := range h.sortedEntries() {
		for _, m := range e.Keyspace.Members {
			if isGroup(&e.Keyspace) && m.Server == name {
				return placement.Server{Name: name, Disk: strings.TrimPrefix(m.ID, name+"/")}, true
			}
		}
	}
	return placement.Server{}, false
}
