package host

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/consensus/placement"
	"github.com/meshkv/meshkv/consensus/replica"
	"github.com/meshkv/meshkv/internal/base/coldsort"
)

const (
	// defaultCompareEvery is the default of Config.CompareEvery.
	defaultCompareEvery = time.Hour
	// compareTimeout limits one comparison. It is long because a replica may have to
	// catch up first, and then hashes all its data.
	compareTimeout = 2 * time.Minute
)

// A Comparison is the result of a consistency check: the digest of each replica of a
// keyspace, all taken at the same position in the log.
type Comparison struct {
	Keyspace string          `json:"keyspace"`
	At       time.Time       `json:"at"`
	Replicas []ReplicaDigest `json:"replicas"` // sorted by replica ID
}

// A ReplicaDigest is the result of one replica in a Comparison.
type ReplicaDigest struct {
	Server   string `json:"server"`
	Replica  string `json:"replica"`
	Digest   string `json:"digest,omitempty"` // in hex; empty if the replica did not provide one
	Revision uint64 `json:"revision,omitempty"`
	// Differs is set if Digest is not the majority's digest. If the digests disagree
	// and none has a majority, it is set for every replica that provided one.
	Differs bool `json:"differs,omitempty"`
	// Why explains why Digest is empty.
	Why string `json:"why,omitempty"`
}

// Differing returns the servers whose replicas have Differs set.
func (c *Comparison) Differing() (servers []string) {
	for _, r := range c.Replicas {
		if r.Differs {
			servers = append(servers, r.Server)
		}
	}
	return servers
}

// markDiffering sets Differs for each replica that disagrees with the majority.
func (c *Comparison) markDiffering() {
	count := make(map[string]int)
	answered := 0
	for _, r := range c.Replicas {
		if r.Digest != "" {
			count[r.Digest]++
			answered++
		}
	}
	for i := range c.Replicas {
		r := &c.Replicas[i]
		r.Differs = r.Digest != "" && len(count) > 1 && 2*count[r.Digest] <= answered
	}
}

// A markerRequest tells a replica at which point in the Raft log to compute its digest.
// The point is identified by a marker, a unique no-op command.
type markerRequest struct {
	Group  string `json:"group"` // ID of the keyspace's Raft group, from placement.Keyspace.Group
	Marker []byte `json:"marker"`
}

// Compare checks that the replicas of a keyspace hold the same data. One of the
// keyspace's servers coordinates the check. Servers that are too old to support it are
// listed without a digest.
func (h *Host) Compare(ctx context.Context, name string) (Comparison, error) {
	e, ok := h.Entry(name)
	switch {
	case !ok || e.Keyspace.Removed:
		return Comparison{}, fmt.Errorf("%w: strong keyspace %s", ErrNotFound, name)
	case e.Keyspace.Shared:
		return Comparison{}, fmt.Errorf("%w: %s is a shared log (a Raft group used by several keyspaces) and has no data of its own; compare those keyspaces instead", ErrInvalid, name)
	}
	var nodes []string
	for _, m := range e.Keyspace.Members {
		if m.Server == h.cfg.Name {
			nodes = slices.Insert(nodes, 0, m.Server)
		} else if h.deadRank(m.Server) == 0 {
			nodes = append(nodes, m.Server)
		}
	}
	err := fmt.Errorf("%w: no replica of keyspace %s is reachable", ErrNoQuorum, name)
	for _, node := range nodes {
		var c Comparison
		if c, err = ask[Comparison](ctx, h, node, callCompare, name); err == nil || ctx.Err() != nil {
			return c, err
		}
		if errors.Is(err, ErrInvalid) {
			err = fmt.Errorf("%w: the servers of keyspace %s run a meshkv version that cannot compare replicas; upgrade them", ErrNoQuorum, name)
		}
	}
	return Comparison{}, err
}

// compare checks that all replicas of a keyspace hold the same data. It announces a
// unique no-op command (a marker) to all replicas, and commits that command to the log.
// It then collects the digest of each replica's state at that log position.
func (h *Host) compare(ctx context.Context, name string) (Comparison, error) {
	e, _ := h.Entry(name)
	r, ok := h.Replica(name)
	if !ok || !r.Serves() {
		return Comparison{}, fmt.Errorf("%w: server %s has no replica of keyspace %s", ErrNoQuorum, h.cfg.Name, name)
	}
	marker, err := replica.NewMarker()
	if err != nil {
		return Comparison{}, err
	}
	c := Comparison{Keyspace: name, At: time.Now()}
	for _, m := range r.Group().Configuration().Members {
		c.Replicas = append(c.Replicas, ReplicaDigest{Server: placement.NodeOf(m.ID), Replica: m.ID})
	}
	coldsort.SortFunc(c.Replicas, func(a, b ReplicaDigest) int { return strings.Compare(a.Replica, b.Replica) })
	req := markerRequest{e.Keyspace.Group(), marker}
	c.each(func(d *ReplicaDigest) error {
		attempt, cancel := context.WithTimeout(ctx, memberTimeout)
		defer cancel()
		_, err := ask[any](attempt, h, d.Server, callAwaitMarker, req)
		return err
	})
	if err := r.Mark(ctx, marker); err != nil { // an unknown outcome is harmless, because a marker changes nothing
		return Comparison{}, fmt.Errorf("%w: keyspace %s: %v", ErrNoQuorum, name, err)
	}
	if end, ok := ctx.Deadline(); ok { // stop a little early, so that the caller still receives the digests that did arrive
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, end.Add(-time.Until(end)/10))
		defer cancel()
	}
	c.each(func(d *ReplicaDigest) error {
		got, err := ask[ReplicaDigest](ctx, h, d.Server, callDigest, req)
		if err == nil && got.Replica != d.Replica {
			err = fmt.Errorf("%w: the replica no longer exists, because its server now runs with another disk (data directory)", ErrConflict)
		}
		d.Digest, d.Revision = got.Digest, got.Revision
		return err
	})
	c.markDiffering()
	h.recordComparison(c)
	return c, nil
}

// each calls the function ask concurrently for every replica that has not failed yet,
// and records any error in that replica's Why field.
func (c *Comparison) each(ask func(*ReplicaDigest) error) {
	var work sync.WaitGroup
	for i := range c.Replicas {
		d := &c.Replicas[i]
		if d.Why != "" {
			continue
		}
		work.Go(func() {
			err := ask(d)
			switch {
			case errors.Is(err, ErrInvalid):
				d.Why = "its server runs an earlier version of meshkv, which cannot compare replicas"
			case err != nil:
				d.Why = err.Error()
			}
			if err != nil {
				d.Digest, d.Revision = "", 0
			}
		})
	}
	work.Wait()
}

// recordComparison stores c for Comparisons, and logs an error if any replica differs.
func (h *Host) recordComparison(c Comparison) {
	h.mu.Lock()
	h.comparisons[c.Keyspace] = c
	h.mu.Unlock()
	if servers := c.Differing(); len(servers) > 0 {
		h.log.Error("replicas of a strong keyspace differ", "keyspace", c.Keyspace, "servers", servers, "replicas", c.Replicas)
	}
}

// Comparisons returns, for each keyspace that this server hosts, the result of the
// latest consistency check that this server coordinated. The results are sorted by
// keyspace. Old results are omitted: the leader repeats the check periodically, so an
// old result means that another server is now the leader and has a newer one.
func (h *Host) Comparisons() (all []Comparison) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for name, c := range h.comparisons {
		k := h.entries[name].Keyspace
		if h.serving[k.Group()] == nil || time.Since(c.At) > 2*h.cfg.CompareEvery+compareTimeout {
			delete(h.comparisons, name)
			continue
		}
		all = append(all, c)
	}
	coldsort.SortFunc(all, func(a, b Comparison) int { return strings.Compare(a.Keyspace, b.Keyspace) })
	return all
}

// compareLoop periodically compares the replicas of the keyspaces that this server
// leads.
func (h *Host) compareLoop() {
	ticker := time.NewTicker(h.cfg.CompareEvery)
	defer ticker.Stop()
	for {
		select {
		case <-h.ctx.Done():
			return
		case <-ticker.C:
		}
		for _, e := range h.sortedEntries() {
			r, ok := h.Replica(e.Keyspace.Name)
			if !ok {
				continue
			}
			if now, _ := r.Group().Leadership(); !now.Leads {
				continue
			}
			ctx, cancel := context.WithTimeout(h.ctx, compareTimeout)
			if _, err := h.compare(ctx, e.Keyspace.Name); err != nil {
				h.log.Debug("periodic consistency check of a keyspace's replicas failed", "keyspace", e.Keyspace.Name, "err", err)
			}
			cancel()
		}
	}
}

// expectMarker tells the local replica to capture its state when it applies the no-op
// command w.Marker, so that the state can be compared with other replicas.
func (h *Host) expectMarker(w markerRequest) error {
	r, err := h.replicaOf(w.Group)
	if err == nil {
		r.ExpectMarker(w.Marker)
	}
	return err
}

// digest returns the digest of the state that the local replica captured when it
// applied the no-op command w.Marker.
func (h *Host) digest(ctx context.Context, w markerRequest) (ReplicaDigest, error) {
	r, err := h.replicaOf(w.Group)
	if err != nil {
		return ReplicaDigest{}, err
	}
	digest, revision, err := r.Digest(ctx, w.Marker)
	if err != nil {
		return ReplicaDigest{}, fmt.Errorf("%w: cannot compare this replica: it has not reached the log position at which the replicas are compared: %w", ErrNoQuorum, err)
	}
	return ReplicaDigest{Server: h.cfg.Name, Replica: h.identity.server(h.cfg.Zone).Replica().ID, Digest: fmt.Sprintf("%016x", digest), Revision: uint64(revision)}, nil
}

func (h *Host) replicaOf(group string) (*replica.Replica, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	r := h.serving[group]
	if r == nil {
		return nil, fmt.Errorf("%w: server %s has no replica of Raft group %s", ErrNoQuorum, h.cfg.Name, group)
	}
	return r, nil
}
