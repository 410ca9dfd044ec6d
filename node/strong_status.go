package node

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/consensus/placement"
	"github.com/meshkv/meshkv/consensus/replica"
	"github.com/meshkv/meshkv/keyspace"
)

// statuses are the replicas here and the copies, and how old they may be.
func (s *strongs) statuses(now time.Time) (all []client.StrongStatus) {
	s.entries.Range(func(name string, e host.Entry) bool {
		if e.Keyspace.Removed || e.Keyspace.Shared {
			return true
		}
		if r, _ := s.replicaOf(name); r != nil {
			if st, ok := replicaStatus(name, r, now); ok {
				all = append(all, st)
			}
		} else if ks, ok := s.mirror(name); ok {
			all = append(all, copyStatus(name, ks.MirrorPosition(), s.n.cfg.now()))
		}
		return true
	})
	slices.SortFunc(all, func(a, b client.StrongStatus) int { return strings.Compare(a.Name, b.Name) })
	return all
}

// replicaStatus is false for a replica that has ended.
func replicaStatus(name string, r *replica.Replica, now time.Time) (client.StrongStatus, bool) {
	g, err := r.Group().Status()
	if err != nil {
		return client.StrongStatus{}, false
	}
	st := client.StrongStatus{
		Name: name, Role: strings.ToLower(g.State), Leader: placement.NodeOf(g.Leader.ID), Revision: uint64(r.View().Status().Revision),
		Behind: g.Waiting, Age: -1,
	}
	switch {
	case g.State == "Leader":
		st.Age = 0
	case !g.Heard.IsZero():
		st.Age = max(now.Sub(g.Heard), 0)
	}
	return st, true
}

func copyStatus(name string, p keyspace.MirrorPosition, now time.Time) client.StrongStatus {
	st := client.StrongStatus{Name: name, Role: "copy", Revision: p.Revision, Behind: p.Behind, Age: -1}
	if !p.AsOf.IsZero() {
		st.Age = max(now.Sub(p.AsOf), 0) // by the clocks of two nodes
	}
	return st
}

// replicaWarnings names the replicas that differ from most others.
func (s *strongs) replicaWarnings() (all []string) {
	h := s.host.Load()
	if h == nil {
		return nil
	}
	for _, c := range h.Comparisons() {
		if servers := c.Differing(); len(servers) > 0 {
			all = append(all, fmt.Sprintf("keyspace %s: the replica at %s holds something else than the others: a bug, or failing memory; start that server with an empty directory, and it gets all anew",
				c.Keyspace, strings.Join(servers, ", ")))
		}
	}
	return all
}
