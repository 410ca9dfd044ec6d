package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/consensus/placement"
	"github.com/meshkv/meshkv/internal/base/coldsort"
	"github.com/meshkv/meshkv/internal/model/problem"
)

// Servers that know only their expected number (Config.Expect) create the placement table in
// rounds. In each round, a server first publishes a proposal, which lists every server that
// it found in the previous round. It then asks all servers for theirs. It creates the table
// if all have answered with the same proposal, and none knows a table.
//
// Two servers that ask each other never create different tables. A server changes its proposal
// only between its rounds, and never after it has created a table. If both had seen their own
// proposal at the other, each answer would have to precede the other server's last round, and
// so each of those rounds would have to start before the other.
//
// Servers that do not ask each other are kept apart only by Config.Candidates. A durable
// promise, as in placement.Bootstrap, would add nothing, because identical replicas can be
// replaced by new ones at any time. It would also block the rest after such a replacement.

// A proposal is the set of servers from which a server would create the placement table.
type proposal struct {
	Self    placement.Identity   `json:"self"`
	Expect  int                  `json:"expect"`
	Servers []placement.Identity `json:"servers,omitempty"` // sorted by name; empty while the set is unknown
}

// advance returns the proposal for the next round, given those of all other servers. If they
// agree with p, it also returns the voters of the system group.
func (p proposal) advance(others []proposal) (next proposal, voters []placement.Identity, err error) {
	next = proposal{Self: p.Self, Expect: p.Expect}
	found, agreed := []placement.Identity{p.Self}, true
	for _, o := range others {
		if o.Expect != p.Expect {
			return next, nil, bootstrapProblem("start all servers with the same --bootstrap-expect",
				"this server expects %d servers, but server %s does not", p.Expect, o.Self.Name)
		}
		found, agreed = append(found, o.Self), agreed && slices.Equal(o.Servers, p.Servers)
	}
	if len(found) < p.Expect {
		return next, nil, bootstrapProblem("start the others, and check that --join lists them before they are ready",
			"%d of the %d expected servers are running", len(found), p.Expect)
	}
	next.Servers = coldsort.SortedFunc(slices.Values(found), func(a, b placement.Identity) int { return strings.Compare(a.Name, b.Name) })
	if agreed && slices.Equal(next.Servers, p.Servers) {
		voters = next.Servers[:p.Expect]
	}
	return next, voters, nil
}

func bootstrapProblem(fix, format string, args ...any) error {
	return &problem.Error{Problem: problem.Problem{Code: problem.Bootstrap, Cause: fmt.Sprintf(format, args...), Fix: fix}}
}

// bootstrapExpected runs rounds until this server knows a placement table, or is closed.
func (h *Host) bootstrapExpected() {
	file := h.identity.get()
	blank := proposal{Self: placement.Identity{Name: file.Name, Disk: file.Disk}, Expect: h.cfg.Expect}
	started := time.Now()
	for mine := blank; ; {
		published := mine
		h.boot.proposal.Store(&published)
		others, err := h.collectProposals()
		if _, exists := h.Entry(System); exists {
			return
		}
		var voters []placement.Identity
		if mine = blank; err == nil {
			mine, voters, err = published.advance(others)
		}
		if voters != nil {
			set := placement.Promise{Servers: voters, Cluster: placement.ClusterID(voters)}
			h.log.Info("bootstrapping the placement table of strong keyspaces", "placement_table", set.Cluster, "servers", set.Servers)
			e := Entry{Revision: 1, Cluster: set.Cluster, Keyspace: set.System(h.cfg.SystemVoters)}
			if h.cfg.Publish != nil { // a server that hears of the table stops asking, so it needs the entry before there is a leader
				h.cfg.Publish(e)
			}
			h.Learn(e)
			return
		}
		if errors.Is(err, ErrDiscovering) || time.Since(started) < tableSearchTimeout {
			err = nil
		}
		h.boot.setErr(err)
		if h.sleep(h.ctx, statementEvery) != nil {
			return
		}
	}
}

// collectProposals asks all other servers for their proposals. If one of them knows a placement
// table, this server learns that table.
func (h *Host) collectProposals() ([]proposal, error) {
	if _, exists := h.Entry(System); exists {
		return nil, nil
	}
	names, err := h.cfg.Candidates()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(h.ctx, stepTimeout)
	defer cancel()
	self := placement.Statement{Identity: h.boot.proposal.Load().Self}
	all, errs := make([]proposal, len(names)), make([]error, len(names))
	var work sync.WaitGroup
	for i, name := range names {
		work.Go(func() {
			switch reply, err := ask[statementReply](ctx, h, name, callStatement, self); {
			case err != nil:
				errs[i] = bootstrapProblem("start it with the same --bootstrap-expect, or stop it", "cannot agree on the first servers with server %s: %v", name, err)
			case reply.System != nil:
				h.Learn(*reply.System)
				errs[i] = ErrDiscovering
			case reply.Proposal != nil:
				all[i] = *reply.Proposal
			default: // the server has a bootstrap list
				all[i].Self.Name = name
			}
		})
	}
	work.Wait()
	return all, cmp.Or(errs...)
}
