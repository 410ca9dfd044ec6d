package placement

import (
	"errors"
	"fmt"
	"slices"
)

// Errors returned for operator commands. Match them with errors.Is.
var (
	// ErrVoters means that the requested voter count is not 1, 3 or 5.
	ErrVoters = errors.New("a keyspace has 1, 3 or 5 voters")
	// ErrNoServer means that no server is eligible to hold a replica.
	ErrNoServer = errors.New("no server can hold a replica")
	// ErrUnknownServer means that the placement table has no server of that name.
	ErrUnknownServer = errors.New("unknown server")
	// ErrDraining means that the server is being decommissioned and accepts no
	// replicas.
	ErrDraining = errors.New("server is draining")
	// ErrBusy means that a membership change is in progress, or that the group has not
	// started. Retry later.
	ErrBusy = errors.New("another change of the voters is in progress")
	// ErrEvenVoters means that the command would leave an even number of voters, and
	// there is no spare server to make the number odd again. An even number gains
	// nothing: four voters tolerate one failure, as three do.
	ErrEvenVoters = errors.New("the number of voters would stay even")
	// ErrTooManyVoters means that the group would have more than MaxVoters+1 voters.
	ErrTooManyVoters = errors.New("too many voters")
	// ErrLastVoter means that the command would remove the only voter.
	ErrLastVoter = errors.New("the last voter cannot be removed")
)

func checkVoters(n int) error {
	if n < 1 || n > MaxVoters || n%2 == 0 {
		return fmt.Errorf("%w, not %d", ErrVoters, n)
	}
	return nil
}

// AddVoter returns k with a change that makes the given server a voter. It returns k
// unchanged if that server is already a voter.
//
// If the new number of voters is odd and above k.Voters, it becomes k.Voters. An even
// number is tolerated for the duration Policy.Settle, so that the operator can issue
// another command. After that, Policy.Next adds or removes one voter.
func AddVoter(k Keyspace, server string, servers []Server) (Keyspace, error) {
	i := slices.IndexFunc(servers, func(s Server) bool { return s.Name == server })
	if i < 0 {
		return Keyspace{}, fmt.Errorf("%w: %s", ErrUnknownServer, server)
	}
	r := servers[i].Replica()
	voters := k.voters()
	after := len(voters) + 1
	switch {
	case slices.Contains(voters, r):
		return k, nil
	case servers[i].Draining:
		return Keyspace{}, fmt.Errorf("%w: the server was decommissioned; undo that with 'meshkv decommission %s --undo'", ErrDraining, server)
	case k.busy():
		return Keyspace{}, ErrBusy
	case slices.ContainsFunc(voters, func(v Replica) bool { return v.Server == server }):
		return Keyspace{}, fmt.Errorf("%w: server %s lost its disk, and its old replica is being replaced; try again later", ErrBusy, server)
	case after > MaxVoters+1:
		return Keyspace{}, ErrTooManyVoters
	case after%2 == 0 && after < k.Voters && !k.hasSpareExcept(servers, server):
		return Keyspace{}, fmt.Errorf("%w: add another server first", ErrEvenVoters)
	}
	k.Change = &Change{Why: "command: add " + server, Add: []Replica{r}, Command: true}
	k.Avoid = slices.DeleteFunc(slices.Clone(k.Avoid), func(name string) bool { return name == server })
	if after > k.Voters && checkVoters(after) == nil {
		k.Voters, k.Pinned = after, false
	}
	return k, nil
}

// RemoveVoter returns k with a change that removes the voter on the given server. It
// returns k unchanged if that server has no voter. The server is chosen last when a
// voter is needed again. To remove all replicas from a server, set Server.Draining
// instead.
//
// If an odd number of voters remains, that number becomes k.Voters. An even number is
// corrected after Policy.Settle, as with AddVoter: the group grows if there is a spare
// server, and otherwise shrinks from four voters to three. RemoveVoter refuses to leave
// two voters without a spare server, because the correction would leave a single copy
// of the data.
func RemoveVoter(k Keyspace, server string, servers []Server) (Keyspace, error) {
	voters := k.voters()
	after := len(voters) - 1
	i := slices.IndexFunc(voters, func(v Replica) bool { return v.Server == server })
	switch {
	case i < 0:
		return k, nil
	case k.busy():
		return Keyspace{}, ErrBusy
	case after == 0:
		return Keyspace{}, ErrLastVoter
	}
	wanted := k.Voters
	switch {
	case checkVoters(after) == nil:
		wanted = after
	case after > k.Voters || k.hasSpareExcept(servers, server):
	case after == 2:
		return Keyspace{}, fmt.Errorf("%w: add another server first, or shrink to one voter with \"meshkv voters %s 1\"", ErrEvenVoters, k.Name)
	default:
		wanted = roundDownToOdd(after)
	}
	k.Pinned = k.Pinned || k.Name == SystemKeyspace && wanted < k.Voters
	k.Voters = wanted
	k.Change = &Change{Why: "command: remove " + server, Remove: []string{voters[i].ID}, Command: true}
	k.Avoid = append(slices.DeleteFunc(slices.Clone(k.Avoid), func(name string) bool { return name == server }), server)
	k.Avoid = k.Avoid[max(0, len(k.Avoid)-maxAvoid):]
	return k, nil
}

// busy reports whether k cannot accept a membership command now.
func (k *Keyspace) busy() bool { return k.Change != nil || !k.Started || k.Removed }

// voters returns the members that are not learners.
func (k *Keyspace) voters() []Replica {
	return slices.DeleteFunc(slices.Clone(k.Members), func(r Replica) bool { return r.Learner })
}

// hasSpareExcept reports whether any server could accept a new replica of k, ignoring
// the server named by the last argument.
func (k *Keyspace) hasSpareExcept(servers []Server, except string) bool {
	return slices.ContainsFunc(servers, func(s Server) bool {
		holds := slices.ContainsFunc(k.Members, func(r Replica) bool { return r.Server == s.Name })
		return s.Name != except && !s.Draining && !holds
	})
}
