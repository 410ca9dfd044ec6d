package node

import (
	"fmt"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/consensus/placement"
	"github.com/meshkv/meshkv/internal/model/health"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/strongspace"
)

// A handoverFailure says why a stopping node could not leave. It is zero if the node has left.
type handoverFailure struct {
	replicas error // why the Raft replicas did not move
	writes   error // why other nodes did not confirm the eventual writes
}

// withoutDisk returns the error of Run for a node that loses its data when it stops.
func (f handoverFailure) withoutDisk() error {
	var losses []string
	if f.writes != nil {
		losses = append(losses, fmt.Sprintf("eventual writes that only this node has are lost: %v", f.writes))
	}
	if f.replicas != nil {
		losses = append(losses, fmt.Sprintf("its Raft replicas did not move, so strong keyspaces may have lost their quorum or their data: %v", f.replicas))
	}
	return handoverError(losses)
}

// withDisk returns the error of Run for a node that keeps its data. It is nil unless the failure
// harms members that have not stopped, which includes failed ones.
func (f handoverFailure) withDisk(view *peers.View, strong *strongspace.Manager, self string) error {
	if !slices.ContainsFunc(view.Others(), stays) {
		return nil
	}
	var losses []string
	if f.writes != nil {
		losses = append(losses, fmt.Sprintf("other nodes may lack eventual writes until this node starts again: %v", f.writes))
	}
	var stranded []string
	for name, e := range strong.Entries() {
		if !e.Keyspace.Removed && !e.Keyspace.Shared && losesQuorum(e.Keyspace.Members, view, self) {
			stranded = append(stranded, name)
		}
	}
	if f.replicas != nil && len(stranded) > 0 {
		slices.Sort(stranded)
		losses = append(losses, fmt.Sprintf("its Raft replicas did not move, which leaves %s without a quorum until enough voters start again: %v", health.List(stranded), f.replicas))
	}
	return handoverError(losses)
}

// losesQuorum reports whether self votes in a Raft group whose other running voters are no majority.
func losesQuorum(group []placement.Replica, view *peers.View, self string) bool {
	voters, remaining, votes := 0, 0, false
	for _, r := range group {
		if r.Learner {
			continue
		}
		voters++
		if r.Server == self {
			votes = true
		} else if isSuccessor(view.Member(r.Server)) {
			remaining++
		}
	}
	return votes && 2*remaining <= voters
}

func handoverError(losses []string) error {
	if len(losses) == 0 {
		return nil
	}
	return fmt.Errorf("%w: %s", ErrHandover, strings.Join(losses, "; "))
}
