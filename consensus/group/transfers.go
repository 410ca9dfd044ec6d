package group

import (
	"cmp"
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

// transfers remembers the targets of this leader's leadership transfers. It is safe for concurrent use.
//
// Each transfer to a follower that lags leaves a request in a queue of hashicorp/raft that holds only one.
// If the follower never answers again, a second transfer blocks forever, and Raft then rejects all proposals
// whenever this replica leads.
type transfers struct {
	mu    sync.Mutex // protects the fields below
	term  uint64
	tried map[string]uint64 // by replica ID: the follower's match index at the last transfer
}

// begin returns the most up-to-date of the candidates to which a transfer is safe, and records the attempt.
func (t *transfers) begin(term, lastIndex uint64, followers map[raft.ServerID]follower, candidates []Server) (target Server, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.term != term || t.tried == nil {
		t.term, t.tried = term, make(map[string]uint64)
	}
	match := func(s Server) uint64 { return followers[raft.ServerID(s.ID)].match }
	candidates = slices.DeleteFunc(slices.Clone(candidates), func(s Server) bool {
		before, tried := t.tried[s.ID]
		return tried && match(s) == before && before < lastIndex
	})
	if len(candidates) == 0 {
		return Server{}, false
	}
	target = slices.MaxFunc(candidates, func(a, b Server) int { return cmp.Compare(match(a), match(b)) })
	t.tried[target.ID] = match(target)
	return target, true
}

// chooseSuccessor calls transfers.begin for the current term.
func (g *Group) chooseSuccessor(candidates []Server) (target Server, ok bool) {
	term := g.raft.CurrentTerm()
	return g.transfers.begin(term, g.raft.LastIndex(), g.progress.followersIn(term), candidates)
}
