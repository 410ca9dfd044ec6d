package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/consensus/placement"
)

// A voterCount is a request to set the number of voters of a keyspace.
type voterCount struct {
	Keyspace string `json:"keyspace"`
	Voters   int    `json:"voters"`
}

// SetVoters sets the number of voters of a keyspace, and of all keyspaces that share
// its log. It returns the entry of the Raft group once the placement table has the new
// count; see [Host.AwaitVoterCount].
//
// The request is refused with ErrConflict if there are too few servers, and with
// ErrNoQuorum if the group has no leader.
func (h *Host) SetVoters(ctx context.Context, keyspace string, voters int) (Entry, error) {
	if voters != 1 && voters != 3 && voters != 5 {
		return Entry{}, fmt.Errorf("%w: %w, not %d", ErrInvalid, placement.ErrVoters, voters)
	}
	e, err := changeEntry(ctx, h, callSetVoters, voterCount{keyspace, voters})
	if errors.Is(err, ErrInvalid) { // the request was validated above, so the server must be too old to support the call
		err = fmt.Errorf("%w; upgrade all servers before setting the number of voters", err)
	}
	return e, err
}

// setVoters executes SetVoters at a member of the system group.
func (h *Host) setVoters(ctx context.Context, c voterCount) (Entry, error) {
	_, v, err := h.readTable(ctx)
	if err != nil {
		return Entry{}, err
	}
	e, _, err := h.entryAt(v, c.Keyspace)
	if err == nil && e.Keyspace.Log != "" && !e.Keyspace.Removed {
		e, _, err = h.entryAt(v, e.Keyspace.Log)
	}
	if err != nil {
		return Entry{}, err
	}
	if e.Revision == 0 || e.Keyspace.Removed {
		return Entry{}, fmt.Errorf("%w: keyspace %s", ErrNotFound, c.Keyspace)
	}
	if err := h.requireLeader(ctx, e); err != nil {
		return Entry{}, fmt.Errorf("the voters of %s cannot change without a quorum; start its stopped voters first: %w", c.Keyspace, err)
	}
	return h.updateEntry(ctx, e.Keyspace.Name, func(v *machine.View, old Entry, _ bool) (placement.Keyspace, error) {
		if old.Keyspace.Removed || old.Keyspace.Gen != e.Keyspace.Gen {
			return placement.Keyspace{}, fmt.Errorf("%w: keyspace %s", ErrNotFound, c.Keyspace)
		}
		servers, err := serversOf(v)
		if err != nil {
			return placement.Keyspace{}, err
		}
		k, err := placement.SetVoters(old.Keyspace, c.Voters, servers, h.cfg.Alive)
		if err != nil {
			return k, fmt.Errorf("%w: %w", ErrConflict, err)
		}
		return k, nil
	})
}

// requireLeader returns ErrNoQuorum unless the group of e has a leader. It waits for an
// election for half of the RPC timeout, so that the remote caller still receives the
// answer.
func (h *Host) requireLeader(ctx context.Context, e Entry) error {
	ctx, cancel := context.WithTimeout(ctx, memberTimeout/2)
	defer cancel()
	for {
		_, err := h.fetchObservation(ctx, e)
		if err == nil {
			return nil
		}
		if h.sleep(ctx, awaitPollInterval) != nil {
			return fmt.Errorf("%w: no leader answers for the keyspace's Raft group", ErrNoQuorum)
		}
	}
}

// AwaitVoterCount waits until a group has the given number of voters and no membership
// change is in progress. The group's name must be taken from the entry that SetVoters
// returned.
func (h *Host) AwaitVoterCount(ctx context.Context, name string, voters int) error {
	return h.awaitEntries(ctx, func(all []Entry) bool {
		return slices.ContainsFunc(all, func(e Entry) bool {
			k := &e.Keyspace
			learner := slices.ContainsFunc(k.Members, func(r placement.Replica) bool { return r.Learner })
			return k.Name == name && k.Change == nil && !learner && len(k.Members) == voters
		})
	})
}

// check returns ErrConflict if the existing keyspace k lacks a setting that s
// specifies.
func (s Spec) check(k *placement.Keyspace) error {
	quota := cmp.Or(k.Quota, machine.DefaultQuota)
	switch {
	case s.Voters != 0 && s.Voters != k.Voters:
		return fmt.Errorf("%w: keyspace %s already exists with a voter count of %d; change it with \"meshkv voters %s %d\"", ErrConflict, k.Name, k.Voters, k.Name, s.Voters)
	case s.Quota != 0 && s.Quota != quota:
		return fmt.Errorf("%w: keyspace %s already exists with a quota of %d bytes, which cannot be changed; choose another name", ErrConflict, k.Name, quota)
	case s.OwnLog && k.Log != "":
		return fmt.Errorf("%w: keyspace %s already exists in a shared log (a Raft group used by several keyspaces) and cannot be given a Raft log of its own; choose another name", ErrConflict, k.Name)
	}
	return nil
}
