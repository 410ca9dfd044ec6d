package placement

import (
	"errors"
	"fmt"
	"slices"
	"time"
)

// DefaultVoters is the voter count of a keyspace that is created without one.
const DefaultVoters = 3

// ErrTooFewServers is returned by [SetVoters] if the cluster cannot provide the
// requested number of voters.
var ErrTooFewServers = errors.New("not enough servers")

// SetVoters returns k with n as its voter count. [Policy.Next] then adds or removes
// voters one at a time. The errors match [ErrVoters] or [ErrTooFewServers].
func SetVoters(k Keyspace, n int, servers []Server, alive Alive) (Keyspace, error) {
	if err := checkVoters(n); err != nil {
		return Keyspace{}, err
	}
	voters, available := k.voters(), 0
	for _, s := range servers {
		if up, _ := alive(s.Name); !s.Draining && (up || slices.Contains(voters, s.Replica())) {
			available++
		}
	}
	if available < n {
		return Keyspace{}, fmt.Errorf("%w: %d voters need %d servers, but only %d can vote; start %d more with --server, or in a secured cluster, add them with 'meshkv join-token --server'",
			ErrTooFewServers, n, n, available, n-available)
	}
	k.Voters, k.Settle, k.Pinned = n, time.Time{}, k.Name == SystemKeyspace
	// Clear Command, the flag that marks an operator's change. With the flag set, the
	// new number of voters would only be applied Policy.Settle after the current change
	// completes, rather than immediately.
	if k.Change != nil {
		c := *k.Change
		c.Command = false
		k.Change = &c
	}
	return k, nil
}

// CatalogVoters returns the voter count that the system group should have, given its
// own entry and all entries of the placement table. Every change of voters needs the
// system group's quorum, so that group gets at least DefaultVoters, and at least as
// many voters as any keyspace. The count is never lowered automatically. Once an
// operator has set the count, it is not changed at all.
func CatalogVoters(system Keyspace, all []Keyspace) int {
	if system.Pinned {
		return system.Voters
	}
	used := map[string]bool{} // groups that hold a keyspace
	for _, k := range all {
		switch {
		case k.Removed || k.Shared || k.Name == SystemKeyspace:
		case k.Log != "":
			used[k.Log] = true
		default:
			used[k.Name] = true
		}
	}
	n := max(system.Voters, DefaultVoters)
	for _, k := range all {
		if used[k.Name] {
			n = max(n, k.Voters)
		}
	}
	return n
}
