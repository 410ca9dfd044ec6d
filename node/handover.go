package node

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/meshkv/meshkv/internal/base/setting"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/node/internal/peers"
)

// ErrHandover is returned by [Run] if a node without a disk has stopped before other nodes took
// over its Raft replicas or confirmed its eventual writes. Expect it when a whole cluster stops.
//
// A node with a disk and [Config.HandOver] returns it only if it could not leave, and the members
// that have not stopped lack a quorum or its writes. Starting the node again restores both.
var ErrHandover = errors.New("stopped without handing over its data")

const (
	// handoverShutdownTimeout is the default of Config.ShutdownTimeout for a node that hands over.
	// It is below the 30 s after which Kubernetes kills a pod. An earlier kill costs no more than
	// giving up would, because the application has finished writing.
	handoverShutdownTimeout = 25 * time.Second
	// handoverPhase is the percentage of the shutdown timeout that moving Raft replicas may take.
	handoverPhase = 80
	// diskReserve is the percentage of the shutdown timeout that a node with a disk withholds from
	// the handover, to close its files.
	diskReserve = 10
	// successorTimeout is how long a server tries to move its Raft replicas while it sees no server
	// that stays. It is long enough for the replacement of a deleted pod to join.
	successorTimeout = 4 * time.Second
	// handoverRetry is the interval of attempts to move the replicas, and of checks for a successor.
	handoverRetry = 250 * time.Millisecond
	// confirmTimeout bounds the confirmation of eventual writes after the Raft replicas failed to move.
	confirmTimeout = time.Second
)

// handsOver reports whether the node's data must move to other nodes before it stops.
func (n *Node) handsOver() bool {
	hasPeers := slices.ContainsFunc(n.directory.View().Others(), (*peers.Member).Belongs)
	if n.cfg.inMemory() {
		return n.cfg.underRun && (hasPeers || n.cfg.BootstrapExpect > 1)
	}
	return n.cfg.underRun && n.cfg.HandOver && hasPeers
}

// handOver leaves the cluster, or reports why it could not.
func (n *Node) handOver(budget shutdownBudget) (failure handoverFailure) {
	if !n.cfg.inMemory() {
		budget.deadline = budget.deadline.Add(-budget.deadline.Sub(budget.start) / 100 * diskReserve)
	}
	moving, cancel := budget.until(handoverPhase)
	defer cancel()
	leaving, cancel := budget.until(flushPhase + 5)
	defer cancel()

	failure.replicas = n.moveReplicas(moving)
	if failure.replicas != nil {
		if n.cfg.inMemory() {
			n.admin.Abandon(moving)
		}
		confirming, cancel := context.WithTimeout(leaving, confirmTimeout)
		defer cancel()
		undo, err := n.handoff.HandOffAll(confirming)
		if err == nil {
			undo() // the node does not leave, so the usual shutdown follows
		}
		failure.writes = withoutAdvice(err)
		return failure
	}
	n.handOverHistory(leaving) // only logs a failure, because the node is stopping
	err := n.depart(leaving, false)
	if err != nil && !n.stopping() {
		failure.writes = withoutAdvice(err)
	} else if err != nil {
		n.log.Warn("failed to leave the cluster; stopping anyway", "err", err)
	}
	return failure
}

// withoutAdvice removes the advice from an error of HandOffAll, which assumes that the node keeps running.
func withoutAdvice(err error) error { return cmp.Or(errors.Unwrap(err), err) }

// moveReplicas moves this server's Raft replicas to other servers. It retries after a refusal,
// because the servers that can take them may still be starting.
func (n *Node) moveReplicas(ctx context.Context) error {
	mayTakeOver := isSuccessor
	if !n.cfg.inMemory() { // a server with a disk is worth waiting for, even if it has stalled or is restarting
		mayTakeOver = func(m *peers.Member) bool { return m.IsServer() && stays(m) }
	}
	ctx, cancel := context.WithCancelCause(ctx)
	watched := make(chan struct{})
	defer func() { cancel(nil); <-watched }()
	go func() {
		defer close(watched)
		for seen := time.Now(); wait.Sleep(ctx, handoverRetry) == nil; {
			if slices.ContainsFunc(n.directory.View().Others(), mayTakeOver) {
				seen = time.Now()
			} else if time.Since(seen) >= successorTimeout {
				cancel(errors.New("all other servers are stopping or unreachable"))
			}
		}
	}()
	var refusal error
	for {
		n.admin.ResumeLeave()
		err := n.admin.PrepareLeave(ctx)
		if err == nil || n.stopping() {
			return err
		}
		if ctx.Err() == nil {
			refusal = err
		}
		if wait.Sleep(ctx, handoverRetry) == nil {
			continue
		}
		if cause := context.Cause(ctx); cause != context.DeadlineExceeded {
			return cause
		} else if refusal != nil {
			return refusal
		}
		return setting.Errorf("the time ran out; raise %s and the supervisor's grace period", setting.ShutdownTimeout)
	}
}

// isSuccessor reports whether m could take over a Raft replica.
func isSuccessor(m *peers.Member) bool {
	return m.IsServer() && m.Alive() && !m.Stopped && !announcedStop(m)
}

// stays reports whether m is a member that has announced no stop. It may have failed.
func stays(m *peers.Member) bool { return m.Belongs() && !m.Stopped && !announcedStop(m) }

// announcedStop reports whether the member's current process has begun to hand over its data.
func announcedStop(m *peers.Member) bool {
	return m.Record != nil && m.Record.Stopping && m.Record.Incarnation() == m.Inc
}
