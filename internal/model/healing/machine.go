package healing

import (
	"fmt"
	"slices"
	"time"
)

const (
	// MinWait is how long the evidence must hold at least. It covers a lease of the default TTL that no
	// survivor knows of, and seeds that list a new replica late.
	MinWait = 15 * time.Second
	// turn is the delay between the servers, so that one of them normally heals alone.
	turn = 3 * time.Second
)

// A Decision says what to do after a roll call.
type Decision struct {
	// Recover holds the IDs of the Raft groups to recover now.
	Recover []string
	// Waiting explains why the other lost groups are not recovered yet. It is empty if there are none.
	Waiting string
}

// A Machine tracks for how long the roll calls of one server have proved that a group is lost.
// The zero value is ready to use.
type Machine struct {
	servers []string             // the IDs that have answered the last roll call
	due     map[string]time.Time // by group ID: when its last lease has expired
}

// Step takes a roll call that the server with the replica ID self has started at start, and finished at now.
func (m *Machine) Step(start, now time.Time, self string, r *RollCall) (d Decision) {
	earlier, servers := m.due, r.serverIDs()
	if !slices.Equal(servers, m.servers) { // servers that act at once must have the same roll call
		earlier = nil
	}
	m.servers, m.due = servers, nil
	if len(r.Lost) == 0 {
		return d
	}
	if d.Waiting = r.Obstacle(); d.Waiting != "" {
		return d
	}
	m.due = make(map[string]time.Time)
	delay := time.Duration(slices.Index(servers, self)) * turn
	for _, group := range r.Lost {
		due, proven := earlier[group]
		if !proven {
			due = now.Add(max(r.Leases, MinWait))
		}
		m.due[group] = due
		if left := due.Add(delay).Sub(start); left > 0 {
			d.Waiting = fmt.Sprintf("a majority of the voters is gone, but their leases may last another %s", left.Round(time.Second))
		} else {
			d.Recover = append(d.Recover, group)
		}
	}
	return d
}
