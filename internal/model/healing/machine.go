package healing

import (
	"fmt"
	"maps"
	"slices"
	"time"
)

const (
	// MinWait is the least time between the first proof of a loss and the recovery.
	// It covers a lease of the default TTL that no
	// survivor knows of, and seeds that list a new replica late.
	MinWait = 15 * time.Second
	// stableTime is how long the same servers must have answered, so that all that act have the same roll call.
	stableTime = 5 * time.Second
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
	servers []string  // the IDs that have answered the last roll call, if it was complete
	stable  time.Time // when they have answered for stableTime
	// due holds, by group ID, when the last lease has expired. A voter that is gone stays gone, so
	// a replica that restarts does not prolong the wait.
	due    map[string]time.Time
	listed []string // the addresses in the last complete roll call
}

// Step takes a roll call that the server with the replica ID self has started at start, and finished at now.
func (m *Machine) Step(start, now time.Time, self string, r *RollCall) (d Decision) {
	maps.DeleteFunc(m.due, func(group string, _ time.Time) bool { return !slices.Contains(r.Lost, group) })
	if len(r.Lost) == 0 {
		m.servers = nil
		return d
	}
	if d.Waiting = r.Obstacle(); d.Waiting != "" {
		m.servers = nil
		if slices.ContainsFunc(r.Listed, func(addr string) bool { return !slices.Contains(m.listed, addr) }) {
			clear(m.due) // the seeds may have been late to list a voter
		}
		return d
	}
	m.listed = r.Listed
	if servers := r.serverIDs(); !slices.Equal(servers, m.servers) {
		m.servers, m.stable = servers, now.Add(stableTime)
	}
	if m.due == nil {
		m.due = make(map[string]time.Time)
	}
	delay := time.Duration(slices.Index(m.servers, self)) * turn
	for _, group := range r.Lost {
		if _, proven := m.due[group]; !proven {
			m.due[group] = now.Add(max(r.Leases, MinWait))
		}
		if left := max(m.due[group].Sub(start), m.stable.Sub(start)) + delay; left > 0 {
			d.Waiting = fmt.Sprintf("a majority of the voters is gone, but their leases may last another %s", left.Round(time.Second))
		} else {
			d.Recover = append(d.Recover, group)
		}
	}
	return d
}
