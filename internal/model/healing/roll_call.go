// Package healing decides when replicas without disks may recover a Raft group that has lost its quorum.
// It is pure: the caller collects a [RollCall], and executes the decisions of a [Machine].
//
// docs/design/healing.md explains why the rules are safe.
package healing

import (
	"fmt"
	"slices"
	"time"
)

// A Member is a node that membership reports as running.
type Member struct {
	Name, Addr string
	Server     bool
	// ID is the replica ID with which a server has answered, or "" if it has not. Each process has a new one.
	ID string
	// Heals is true if the server has the option to heal, and so has no disk.
	Heals bool
}

// A RollCall is the result of asking every replica that the seeds list.
type RollCall struct {
	// Listed holds the addresses from a recent look-up of the seeds. It is empty if that has failed.
	Listed []string
	// Members includes this server.
	Members []Member
	// Lost holds the IDs of the Raft groups in which the servers that have answered are no majority.
	Lost []string
	// Durable names the missing voters of those groups that have a disk.
	Durable []string
	// Leases is how long a lease that one of the servers knows of may outlast its group's quorum.
	Leases time.Duration
}

// Obstacle returns "" if r proves that the missing voters are gone, and otherwise the reason why it does not.
func (r *RollCall) Obstacle() string {
	if len(r.Listed) == 0 {
		return "there is no recent list of the replicas' addresses"
	}
	for _, addr := range r.Listed {
		if !slices.ContainsFunc(r.Members, func(m Member) bool { return m.Addr == addr }) {
			return fmt.Sprintf("the listed address %s does not answer, and may belong to a voter that is paused or cut off", addr)
		}
	}
	for _, m := range r.Members {
		switch {
		case !m.Server:
		case !slices.Contains(r.Listed, m.Addr):
			return fmt.Sprintf("the join addresses do not include server %s at %s, so they may omit a voter too", m.Name, m.Addr)
		case m.ID == "":
			return fmt.Sprintf("server %s does not answer", m.Name)
		case !m.Heals:
			return fmt.Sprintf("server %s runs without --self-heal", m.Name)
		}
	}
	if len(r.Durable) > 0 {
		return fmt.Sprintf("voter %s has a disk, and may return with it", r.Durable[0])
	}
	return ""
}

// serverIDs returns the sorted IDs of the servers.
func (r *RollCall) serverIDs() (ids []string) {
	for _, m := range r.Members {
		if m.Server {
			ids = append(ids, m.ID)
		}
	}
	slices.Sort(ids)
	return ids
}
