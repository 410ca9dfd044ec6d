package node

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/internal/base/setting"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/api"
	"github.com/meshkv/meshkv/node/internal/peers"
)

// DefaultShutdownTimeout is the default of [Config.ShutdownTimeout]. It is below the 10
// s after which Docker kills a container that has received SIGTERM.
const DefaultShutdownTimeout = 8 * time.Second

// The phases of a shutdown share one deadline. Each constant is the percentage of the total
// time by which its phase must finish, so a phase inherits the time that earlier phases did
// not use. The remaining time is for writing to disk.
const (
	clientsPhase = 35 // client requests finish
	strongPhase  = 55 // lease sessions are revoked, and Raft leadership is transferred
	membersPhase = 60 // requests from other nodes finish
	flushPhase   = 85 // peers receive the latest eventual writes
)

// leavePhase is the percentage of the shutdown timeout that leaving the cluster may
// take, if Config.LeaveOnStop is set. The other phases then divide the remaining time.
const leavePhase = 60

// revokeTimeout bounds the revocation of lease sessions before a leave. Without a quorum, the
// revocation uses all of it.
const revokeTimeout = 2 * time.Second

// A stopping node waits at most this long for its peers to receive its latest eventual writes.
const (
	flushTimeout       = time.Second
	memoryFlushTimeout = 5 * time.Second // for an in-memory node, whose writes would otherwise be lost
)

// flushMargin is how long before the deadline a stopping node gives up on a stalled logger.
const flushMargin = 100 * time.Millisecond

// errStopped is the cancellation cause of a deliberate shutdown, by Stop or Leave.
var errStopped = errors.New("stopped")

// A shutdownState coordinates the shutdown of a node.
type shutdownState struct {
	draining atomic.Bool               // set while the node is stopping or leaving the cluster
	deadline atomic.Pointer[time.Time] // when the shutdown must be complete; nil until it starts

	announced   atomic.Bool           // see peers.Record.Stopping
	handoverErr atomic.Pointer[error] // for Run; nil unless the handover has failed

	stopC      <-chan struct{}         // closed by calling the cancel function below
	cancel     context.CancelCauseFunc // starts the shutdown; a cause other than errStopped becomes the result of Node.Err
	background sync.WaitGroup          // short-lived goroutines, which only the shutdown waits for

	adminSocket net.Listener             // nil if there is none
	release     func(deadline time.Time) // see Config.borrow

	done chan struct{} // closed when the shutdown is complete
	err  error         // the result of Node.Err; set before done is closed
}

// Stop shuts the node down. It releases the node's locks, after closing their Lost channels,
// sends the latest writes to the peers, and waits until the data is on disk. The node remains
// a cluster member, unless [Config.LeaveOnStop] is set. Stop may be called more than once.
//
// Stop limits its waits for clients and peers so that it finishes within
// [Config.ShutdownTimeout], or by the deadline of ctx if that is earlier and has not passed.
// Canceling ctx does not shorten that time, so ctx may be one that a signal has canceled. If a
// slow disk takes longer, Stop waits until ctx is done too, and then returns its error.
func (n *Node) Stop(ctx context.Context) error {
	deadline := time.Now().Add(n.cfg.ShutdownTimeout)
	if d, ok := ctx.Deadline(); ok && d.After(time.Now()) && d.Before(deadline) {
		deadline = d
	}
	n.beginStop(deadline)
	select {
	case <-n.end.done:
		return n.end.err
	case <-ctx.Done():
	}
	select {
	case <-n.end.done:
		return n.end.err
	case <-time.After(time.Until(deadline)):
		return setting.ForGo(setting.Errorf("the node did not stop in time, so its latest writes may not be on disk; check the disk, or raise %s: %w", setting.ShutdownTimeout, ctx.Err()))
	}
}

// Done returns a channel that is closed when the node has stopped, whether by [Node.Stop],
// by [Node.Leave], or because of a fatal error such as a failed disk.
func (n *Node) Done() <-chan struct{} { return n.end.done }

// Err returns the error that stopped the node, or nil after a clean Stop or Leave. Call it
// only after [Node.Done] is closed.
func (n *Node) Err() error { return n.end.err }

// stopping reports whether the shutdown has started.
func (n *Node) stopping() bool { return wait.Closed(n.end.stopC) }

// A shutdownBudget is the time span that the phases of a shutdown divide among them.
type shutdownBudget struct{ start, deadline time.Time }

// until returns a context that expires when the given percentage of the budget has passed.
func (b shutdownBudget) until(percent time.Duration) (context.Context, context.CancelFunc) {
	return context.WithDeadline(context.Background(), b.start.Add(b.deadline.Sub(b.start)/100*percent))
}

// shutdownBudget returns the time from now until the deadline of the shutdown. Only the
// first call sets that deadline.
func (n *Node) shutdownBudget(deadline time.Time) (_ shutdownBudget, first bool) {
	first = n.end.deadline.CompareAndSwap(nil, &deadline)
	return shutdownBudget{time.Now(), *n.end.deadline.Load()}, first
}

// beginStop starts the shutdown for Stop, after leaving the cluster if configured.
func (n *Node) beginStop(deadline time.Time) {
	budget, first := n.shutdownBudget(deadline)
	if !first {
		return // the node is already shutting down
	}
	if handsOver := n.handsOver(); (handsOver || n.cfg.LeaveOnStop) && !n.stopping() {
		leaving, cancel := budget.until(leavePhase)
		defer cancel()
		n.releaseWork(leaving)
		if handsOver {
			failure := n.handOver(budget)
			err := failure.withoutDisk()
			if !n.cfg.inMemory() {
				err = failure.withDisk(n.directory.View(), n.strong, n.cfg.Name)
			}
			if err != nil {
				n.log.Error("failed to leave the cluster; stopping anyway", "err", err)
				n.end.handoverErr.Store(&err)
			} else if cause := errors.Join(failure.replicas, failure.writes); cause != nil {
				n.log.Warn("failed to leave the cluster; stopping anyway", "err", cause)
			}
		} else if err := n.leave(leaving); err != nil {
			n.log.Warn("failed to leave the cluster; stopping anyway", "err", err)
			if n.cfg.inMemory() {
				n.admin.Abandon(leaving)
			} else if n.cfg.underRun && !n.cfg.HandOver {
				n.log.Warn("set Config.HandOver to allow more time for leaving, and to make Run report a failure that harms the other members")
			}
		}
	}
	n.end.draining.Store(true)
	n.end.cancel(errStopped)
}

// releaseWork lets other nodes take over the application's keys and locks before this node has
// left, which can take seconds.
func (n *Node) releaseWork(ctx context.Context) {
	deadline, _ := ctx.Deadline()
	ctx, cancel := context.WithTimeout(ctx, min(time.Until(deadline)/2, revokeTimeout))
	defer cancel()
	n.end.announced.Store(true)
	if err := n.directory.Register(ctx); err != nil {
		n.log.Warn("failed to announce that this node is stopping", "err", err)
	}
	if n.cfg.underRun { // only then is the application known to be done with its locks
		n.router.Close(ctx)
	}
}

// drain is the first part of a shutdown, while the network is still up. It stops the API
// servers, closes the keyspaces, and flushes acknowledged writes to the peers.
func (n *Node) drain() {
	budget, _ := n.shutdownBudget(time.Now().Add(n.cfg.ShutdownTimeout))
	shutdown := func(s *api.Server, phase time.Duration, warning string) {
		ctx, cancel := budget.until(phase)
		defer cancel()
		if err := s.Shutdown(ctx); err != nil {
			n.log.Warn(warning, "err", err)
		}
	}
	n.end.draining.Store(true)
	n.mesh.Ending()
	if n.serve.clients != nil { // stop clients first, so that their calls in flight can still use the replicas
		shutdown(n.serve.clients, clientsPhase, "shutdown interrupted client requests that did not finish in time")
	}
	strongCtx, stopStrong := budget.until(strongPhase)
	defer stopStrong()
	n.holds.Close(strongCtx)
	n.services.Close()
	// Revoke this node's lease sessions first, because that needs an open Raft replica. A leader's job
	// that is slow to return must leave time for the transfer of Raft leaderships.
	strongEnd, _ := strongCtx.Deadline()
	revoking, stopRevoking := context.WithTimeout(strongCtx, time.Until(strongEnd)*2/3)
	defer stopRevoking()
	n.router.Close(revoking)
	n.strong.Close(strongCtx)
	shutdown(n.serve.members, membersPhase, "shutdown interrupted requests from other nodes that did not finish in time")
	var all []*keyspace.Keyspace
	n.replicas.Exclusive(func() { all = n.replicas.Keyspaces() }) // waits for any replica that is being opened; none can open later, because the node is draining
	flushing, stopFlushing := budget.until(flushPhase)
	defer stopFlushing()
	n.handoff.TransferQuota(flushing, all...)
	for _, ks := range all {
		ks.Close()
	}
	n.flushToPeers(flushing)
}

// flushToPeers sends this node's latest eventual writes to its peers, and then waits until the
// peers have read them and closed their links. An in-memory node has no other way to preserve
// these writes.
func (n *Node) flushToPeers(ctx context.Context) {
	timeout := flushTimeout
	if n.cfg.Durability == DurabilityMemory {
		timeout = memoryFlushTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	// Leave time to finish the other links, with their stop notices, if one peer is stuck.
	deadline, _ := ctx.Deadline()
	if !n.replicas.Flush(ctx, time.Until(deadline)*9/10) {
		n.log.Warn("stopping before the latest writes were sent to all peers")
	}
	n.mesh.StopNewLinks()
	linked := n.links.All()
	if n.cfg.inMemory() && len(linked) == 0 && slices.ContainsFunc(n.directory.View().Others(), (*peers.Member).Failed) {
		n.log.Warn("stopping without a disk or a reachable peer; eventual writes that only this node has are lost")
	}
	for _, p := range linked {
		p.Finish()
	}
	for _, p := range linked {
		select {
		case <-ctx.Done():
			n.log.Warn("stopping before all peers have read the latest writes")
			return
		case <-p.Link.Done():
		}
	}
}
