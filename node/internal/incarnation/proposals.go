package incarnation

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/replicas"
	"github.com/meshkv/meshkv/node/internal/report"
	"github.com/meshkv/meshkv/node/internal/system"
)

const (
	// proposalsPrefix starts the keys of proposals and acceptances in _seals. Older versions
	// read them as surveys of a keyspace that they do not have.
	proposalsPrefix = "_proposals/"
	// maxProposed bounds the incarnations in a proposal, which must fit in a value.
	maxProposed = 3000
)

// A proposalRecord is the stored form of a [crdt.Proposal]. A member accepts a proposal by
// publishing a record that has only the digest.
type proposalRecord struct {
	Digest hex64   `json:"digest"`
	Seal   []hex64 `json:"seal,omitempty"`
	Retire []hex64 `json:"retire,omitempty"`
}

// digestOf returns the digest of a stored proposalRecord, or 0 if it is malformed.
func digestOf(value []byte) hex64 {
	var r proposalRecord
	if json.Unmarshal(value, &r) != nil {
		return 0
	}
	return r.Digest
}

func convert[To, From ~uint64](from []From) (to []To) {
	for _, v := range from {
		to = append(to, To(v))
	}
	return to
}

// cluster is what one step of a [Sealer] knows about the members.
type cluster struct {
	members []*peers.Member
	size    int      // members that run meshkv and have not left
	level   int      // the protocol version that all members support
	limit   crdt.Inc // only older incarnations may be retired
}

// advance takes one step in the sealing of r.
func (s *Sealer) advance(ctx context.Context, now time.Time, r *replicas.Replica, rd *round, c cluster) error {
	backlog, blocking := r.Keyspace.Backlog(c.limit)
	due := rd.noteBacklog(time.Now(), backlog, blocking, c.size)
	if c.level < protocol.SealProposals {
		return nil
	}
	key := proposalsPrefix + r.ID.String()
	p, err := s.readProposal(ctx, key)
	rd.batch = len(p.Seal) + len(p.Retire)
	switch {
	case err != nil:
		return err
	case p.Digest != 0:
		return s.answer(ctx, now, r, rd, c, p)
	}
	rd.noteProposal(time.Now(), 0, false)
	// A write may be blocked at this member only, so it proposes if the chosen one does not.
	if !due || !(blocking && rd.overdue(time.Now()) >= s.cfg.SealAfter || r.Keyspace.Chosen()) {
		return nil
	}
	backlog.Retire = backlog.Retire[:min(len(backlog.Retire), maxProposed-min(len(backlog.Seal), maxProposed/3))]
	backlog.Seal = backlog.Seal[:min(len(backlog.Seal), maxProposed-len(backlog.Retire))]
	p, ok := r.Keyspace.Propose(backlog)
	if !ok {
		return nil
	}
	return system.PutJSON(ctx, s.cfg.System.Seals, key, proposalRecord{hex64(p.Digest), convert[hex64](p.Seal), convert[hex64](p.Retire)}, nil)
}

// answer publishes or withdraws this node's acceptance of the standing proposal p. The
// chosen member also adopts p once all members have accepted it, and drops p if its own
// replica has moved on.
func (s *Sealer) answer(ctx context.Context, now time.Time, r *replicas.Replica, rd *round, c cluster, p crdt.Proposal) error {
	seals, key := s.cfg.System.Seals, proposalsPrefix+r.ID.String()
	own, ok := r.Keyspace.Propose(p)
	accepts := ok && own.Digest == p.Digest && p.Horizon() <= c.limit
	// After SealAfter, writes that were in flight have arrived, and those received are on disk.
	settled := rd.noteProposal(time.Now(), p.Digest, accepts) >= s.cfg.SealAfter
	ownKey := key + "/" + s.cfg.Name
	published, err := s.readProposal(ctx, ownKey)
	switch {
	case err != nil:
	case !accepts && published.Digest == p.Digest:
		_, err = seals.Delete(ctx, ownKey, nil)
	case accepts && settled && published.Digest != p.Digest:
		err = system.PutJSON(ctx, seals, ownKey, proposalRecord{Digest: hex64(p.Digest)}, nil)
	}
	if err != nil || !settled || !r.Keyspace.Chosen() {
		return err
	}
	if accepts {
		if silent, err := s.awaitedMembers(ctx, r, rd, c); err != nil || len(silent) > 0 || !r.Keyspace.Adopt(now, p) {
			return err
		}
		s.cfg.Logger.Info("sealed closed incarnations: all replicas agree on the final writes of stopped nodes",
			"keyspace", r.ID.Name, "sealed", len(p.Seal), "retired", len(p.Retire), "horizon", p.Horizon())
	}
	_, err = seals.Delete(ctx, key, nil)
	return err
}

// awaitedMembers returns the members that have yet to accept the standing proposal.
//
// A member that failed before the proposal is awaited until it is reaped. Once the proposal
// is ReapAfter old, two kinds of members are no longer awaited, because a steady supply of
// either would stop sealing forever: processes that started after the proposal and have
// failed, and members that join from then on.
func (s *Sealer) awaitedMembers(ctx context.Context, r *replicas.Replica, rd *round, c cluster) (names []string, err error) {
	prefix, accepted := proposalsPrefix+r.ID.String()+"/", make(map[string]bool)
	for e, err := range s.cfg.System.Seals.List(ctx, prefix, nil) {
		if err != nil {
			return nil, err
		}
		accepted[strings.TrimPrefix(e.Key, prefix)] = digestOf(e.Value) == hex64(rd.digest)
	}
	age := time.Since(rd.seen)
	proposed := s.cfg.Now().Add(-age).UnixMilli()
	holders := holdersOf(r, c.members)
	if age >= s.cfg.ReapAfter && rd.electorate == nil {
		rd.electorate = make(map[string]bool, len(holders))
		for _, m := range holders {
			rd.electorate[m.Name] = true
		}
	}
	for _, m := range holders {
		failedSince := m.Failed() && m.Inc.BirthMs() > proposed
		excused := rd.electorate != nil && (!rd.electorate[m.Name] || failedSince)
		if !accepted[m.Name] && !excused {
			names = append(names, m.Name)
		}
	}
	return names, nil
}

// readProposal returns the record at key. The digest is 0 if there is none, or if it is malformed.
func (s *Sealer) readProposal(ctx context.Context, key string) (crdt.Proposal, error) {
	e, err := s.cfg.System.Seals.Get(ctx, key, nil)
	if errors.Is(err, client.ErrNotFound) {
		return crdt.Proposal{}, nil
	} else if err != nil {
		return crdt.Proposal{}, err
	}
	var r proposalRecord
	if json.Unmarshal(e.Value, &r) != nil {
		s.cfg.Drops.Add("seal_malformed")
		return crdt.Proposal{}, nil
	}
	return crdt.Proposal{Digest: uint64(r.Digest), Seal: convert[crdt.Inc](r.Seal), Retire: convert[crdt.Inc](r.Retire)}, nil
}

// stallAfter returns how long sealing may take before it counts as stalled. With members
// failing, an incarnation can wait for the standing proposal, for the one that seals it and
// for the one that retires it.
func (s *Sealer) stallAfter() time.Duration { return 3 * (s.cfg.ReapAfter + 5*s.cfg.SealAfter) }

// stalledProblem explains why the sealing of r makes no progress.
func (s *Sealer) stalledProblem(ctx context.Context, r *replicas.Replica, rd *round, c cluster) problem.Problem {
	p := problem.Problem{
		Code: problem.SealingStalled, Subject: r.ID.Name,
		Cause: fmt.Sprintf("keyspace %s: its version vector keeps growing, because the members have not agreed on the final writes of stopped nodes for %s",
			r.ID.Name, rd.overdue(time.Now()).Truncate(time.Minute)),
		Fix: "run 'meshkv doctor' to find replicas that differ or cannot sync",
	}
	if c.level < protocol.SealProposals {
		p.Fix = "upgrade every member to version 0.4, which agrees although members are failing, or remove the failed members with 'meshkv force-leave --failed'"
	} else if names, err := s.awaitedMembers(ctx, r, rd, c); err == nil && rd.accepts && len(names) > 0 {
		listed := names[:min(len(names), report.MaxListed)]
		p.Fix = "repair " + report.List(names) + ", which did not agree, or remove them with 'meshkv force-leave " + strings.Join(listed, " ") + "'"
	}
	return p
}

// batchWarnings returns a problem if a standing proposal is 80% full. While a member is failed,
// a proposal can take ReapAfter, so full proposals no longer keep up with the restarts.
func (s *Sealer) batchWarnings() []problem.Problem {
	n, limit := s.Batch()
	if n*5 < limit*4 {
		return nil
	}
	return []problem.Problem{{
		Code:  problem.RestartRate,
		Cause: fmt.Sprintf("nodes restart so often that %d version vector entries are being garbage-collected at once, and the limit is %d; beyond it, version vectors keep growing", n, limit),
		Fix:   "repair the nodes that keep restarting, remove failed members with 'meshkv force-leave NAME', or lower --reap-after",
	}}
}
