package host

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/consensus/calls"
	"github.com/meshkv/meshkv/consensus/placement"
	"github.com/meshkv/meshkv/internal/base/fanout"
)

// A report is a server's answer to a health check ([survey]): its disk ID, and the
// state of the replicas that it runs.
type report struct {
	Server placement.Server `json:"server"`
	// Stopping is set while the node is shutting down.
	Stopping bool `json:"stopping,omitempty"`
	// DiskFull is the result of Config.DiskFull.
	DiskFull bool `json:"disk_full,omitempty"`
	// Groups is keyed by group ID.
	Groups map[string]groupReport `json:"groups"`
	// Registered lists the servers in this server's replica of the placement table, as
	// of CatalogRevision.
	Registered      []placement.Server `json:"registered,omitempty"`
	CatalogRevision uint64             `json:"catalog_revision,omitempty"`

	// legacy is set if the server is too old to send reports, and this one was
	// assembled from other calls. It then has no terms or log indexes.
	legacy bool
}

// A groupReport is the state of one replica.
type groupReport struct {
	Name   string `json:"name"`             // name of the keyspace or shared log
	Leader string `json:"leader,omitempty"` // server name; empty if the replica knows no leader
	Term   uint64 `json:"term"`
	Last   uint64 `json:"last"` // index of the last log entry
	Commit uint64 `json:"commit"`
	// Members is the newest committed configuration that the replica knows, and Index
	// is its log index. Only the leader knows the lag of the members.
	Members []placement.Member `json:"members"`
	Index   uint64             `json:"index"`
	// Pending is set while the log holds a change of the voters that is not committed.
	Pending bool `json:"pending,omitempty"`
	// Stalled is set while a write to the log hangs. It is also set with DiskFull, which
	// servers of version 0.5 and earlier ignore.
	Stalled bool `json:"stalled,omitempty"`
	// DiskFull is set while the log has no space to grow, or soon may have none.
	DiskFull bool `json:"disk_full,omitempty"`
	// Starting is set for startupTime after the replica was opened.
	Starting bool `json:"starting,omitempty"`
}

// startupTime is how long replicas that were just opened may take to elect a leader. It allows
// for a few split votes.
const startupTime = 5 * time.Second

// report describes this server. It reads only memory and the amount of free disk space.
func (h *Host) report() (report, error) {
	r := report{Server: h.identity.server(h.cfg.Zone), Groups: make(map[string]groupReport)}
	r.Stopping = h.cfg.Stopping != nil && h.cfg.Stopping()
	r.DiskFull = h.cfg.DiskFull != nil && h.cfg.DiskFull()
	for _, run := range h.allRunning() {
		st, err := run.raft().Status()
		if err != nil || st.State == "Shutdown" {
			continue // the replica is closing
		}
		o := h.observationOf(run.raft())
		g := groupReport{
			Name: run.keyspace, Leader: placement.NodeOf(st.Leader.ID), Term: st.Term, Last: st.Last, Commit: st.Commit,
			Members: o.Members, Index: o.Index, Stalled: run.raft().Stalled(), Starting: run.raft().Uptime() < startupTime,
		}
		// An append can also fail although the disk has free space, as with a disk quota.
		if r.DiskFull || run.raft().CannotStore() && !g.Stalled {
			g.DiskFull, g.Stalled = true, true
		}
		voters := slices.DeleteFunc(slices.Clone(o.Members), func(m placement.Member) bool { return !m.Voter })
		// Comparing the counts is enough, because Raft changes one member at a time.
		g.Pending = len(voters) != len(st.Voters)
		r.Groups[run.group] = g
	}
	table, ok := h.Replica(System)
	if !ok {
		return r, nil
	}
	view := table.View()
	servers, err := serversOf(view)
	r.Registered, r.CatalogRevision = servers, uint64(view.Status().Revision)
	return r, err
}

// askReport fetches the report of a server. If the server is too old to support
// callReport, askReport queries it about each group in the list entries instead.
func (h *Host) askReport(ctx context.Context, server string, entries []Entry) (report, error) {
	r, err := ask[report](ctx, h, server, callReport, nil)
	if errors.Is(err, ErrInvalid) {
		return h.legacyReport(ctx, server, entries), nil
	}
	return r, err
}

// legacyReport assembles a report for a server that is too old to send one, from calls
// that every version supports. This lets the health check tell whether a server is safe
// to stop during a rolling upgrade.
//
// An old server does not report its disk ID. legacyReport finds the ID by sending a
// heartbeat to each possible ID and seeing which one the server accepts.
func (h *Host) legacyReport(ctx context.Context, server string, entries []Entry) report {
	r := report{Server: placement.Server{Name: server}, Groups: make(map[string]groupReport), legacy: true}
	var ids []string
	var hosted []*placement.Keyspace
	for i := range entries {
		k := &entries[i].Keyspace
		for _, m := range k.Members {
			if m.Server == server {
				ids, hosted = append(ids, m.ID), append(hosted, k)
			}
		}
	}
	slices.Sort(ids)
	for _, id := range slices.Compact(ids) {
		if _, err := h.sendHeartbeats(ctx, id, noBeats); err == nil {
			r.Server.Disk = id[len(server)+1:]
		} else if !errors.As(err, new(*calls.Refusal)) {
			r.Stopping = true // the server answered a moment ago, but no longer does
		}
	}
	var mu sync.Mutex // protects r.Groups
	work := fanout.New(maxConcurrentChecks)
	for _, k := range hosted {
		work.Go(func() {
			// An error means either that the replica has no leader or that it is not
			// running. Assume that it runs without a leader, so that a running majority
			// is never reported as lost.
			g := groupReport{Name: k.Name}
			if a, err := ask[leaderReply[placement.Observation]](ctx, h, server, callObserve, k.Group()); err == nil {
				g.Leader, g.Members, g.Index = cmp.Or(a.Leader, server), a.Value.Members, a.Value.Index
			}
			mu.Lock()
			defer mu.Unlock()
			r.Groups[k.Group()] = g
		})
	}
	work.Wait()
	return r
}
