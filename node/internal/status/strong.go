package status

import (
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/placement"
	"github.com/meshkv/meshkv/consensus/replica"
	"github.com/meshkv/meshkv/internal/base/coldsort"
	"github.com/meshkv/meshkv/keyspace"
)

// unknownAge is the Age of a replica that has never heard from a leader.
const unknownAge = -1

// strongStatuses describes the local Raft replicas and mirrors of strong keyspaces, sorted by name.
func (r *Reporter) strongStatuses(now time.Time) (all []client.StrongStatus) {
	for name, e := range r.cfg.Strong.Entries() {
		if e.Keyspace.Removed || e.Keyspace.Shared {
			continue
		}
		if local, _ := r.cfg.Strong.Replica(name); local != nil {
			if st, ok := replicaStatus(name, local, now); ok {
				all = append(all, st)
			}
		} else if ks, ok := r.cfg.Mirrors.Readable(name); ok {
			all = append(all, mirrorStatus(name, ks.MirrorPosition(), r.cfg.Now()))
		}
	}
	coldsort.SortFunc(all, func(a, b client.StrongStatus) int { return strings.Compare(a.Name, b.Name) })
	return all
}

// replicaStatus describes a Raft replica. It returns false if the replica has been closed.
func replicaStatus(name string, r *replica.Replica, now time.Time) (client.StrongStatus, bool) {
	g, err := r.Group().Status()
	if err != nil {
		return client.StrongStatus{}, false
	}
	st := client.StrongStatus{
		Name: name, Role: strings.ToLower(g.State), Leader: placement.NodeOf(g.Leader.ID), Revision: uint64(r.View().Status().Revision),
		Behind: g.Waiting, Age: unknownAge,
	}
	switch {
	case g.State == "Leader":
		st.Age = 0
	case !g.Heard.IsZero():
		st.Age = max(now.Sub(g.Heard), 0)
	}
	return st, true
}

func mirrorStatus(name string, p keyspace.MirrorPosition, now time.Time) client.StrongStatus {
	st := client.StrongStatus{Name: name, Role: "copy", Revision: p.Revision, Behind: p.Behind, Age: unknownAge}
	if !p.AsOf.IsZero() {
		st.Age = max(now.Sub(p.AsOf), 0) // AsOf is from the leader's clock, which may be ahead
	}
	return st
}
