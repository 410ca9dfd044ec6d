package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/base/shortname"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/services"
	"github.com/meshkv/meshkv/internal/services/subnets"
	"github.com/meshkv/meshkv/node/internal/removed"
	"github.com/meshkv/meshkv/node/internal/replicas"
)

// meshStartTimeout is how long a node that has just started waits for its mesh to run, so
// that it can announce its departure.
const meshStartTimeout = 5 * time.Second

// meshRetryInterval is the delay between attempts while the mesh starts, which takes a few
// milliseconds.
const meshRetryInterval = 10 * time.Millisecond

// Leave implements client.Cluster: the node leaves the cluster permanently and
// stops. Its ephemeral keys disappear everywhere.
//
// A server first moves its replicas of strong keyspaces to other servers, or removes
// them from groups that keep a working majority. If that is impossible, the node
// stays, and the error matches client.ErrConflict or client.ErrNoQuorum and says what
// LeaveByForce would lose. If the node refuses to leave after its replicas have moved, it
// accepts replicas again.
//
// Once the node has left, Leave waits for the shutdown as [Node.Stop] does, so the node's
// ports and data directory are free when it returns.
func (n *Node) Leave(ctx context.Context) error { return n.awaitDeparture(ctx, n.leave(ctx)) }

// awaitDeparture waits for the shutdown, if the leave that returned err has started one.
func (n *Node) awaitDeparture(ctx context.Context, err error) error {
	if !n.stopping() {
		return err
	}
	return cmp.Or(err, n.Stop(ctx))
}

// leave is Leave without the wait. The API uses it, because the shutdown waits for its requests.
func (n *Node) leave(ctx context.Context) error {
	n.admin.ResumeLeave()
	if err := n.admin.PrepareLeave(ctx); err != nil {
		if ctx.Err() == nil { // if ctx has ended, the replicas continue to move in the background
			n.abortLeave()
		}
		return err
	}
	if err := n.handOverHistory(ctx); err != nil {
		return err
	}
	return n.depart(ctx, false)
}

// handOverHistory waits until other nodes have this node's history. A node that is stopping
// anyway gains nothing by failing here, so it saves half of its time for the departure.
func (n *Node) handOverHistory(ctx context.Context) error {
	deadline, limited := ctx.Deadline()
	if !limited || n.end.deadline.Load() == nil {
		return n.history.HandOver(ctx)
	}
	ctx, cancel := context.WithTimeout(ctx, time.Until(deadline)/2)
	defer cancel()
	if err := n.history.HandOver(ctx); err != nil {
		n.log.Warn("leaving before other nodes have confirmed that they have the history", "err", err)
	}
	return nil
}

// abortLeave lets this server hold replicas again after a leave has failed. It does
// nothing if the node is stopping, or if a concurrent leave is handing off the node's
// data.
func (n *Node) abortLeave() {
	if !n.stopping() && !n.end.draining.Load() {
		n.admin.AbortLeave()
	}
}

// LeaveByForce is like Leave, but moves no replicas of strong keyspaces, and leaves
// even if no other member has received this node's eventual writes.
func (n *Node) LeaveByForce(ctx context.Context) error {
	return n.awaitDeparture(ctx, n.leaveByForce(ctx))
}

func (n *Node) leaveByForce(ctx context.Context) error {
	n.admin.ResumeLeave()
	if facts := n.health.Survey(ctx); facts != nil {
		if lost := facts.Losses(n.cfg.Name); lost != "" {
			n.log.Warn("leaving by force, without moving this server's replicas of strong keyspaces", "lost", lost)
		}
	}
	return n.depart(ctx, true)
}

// depart hands off the eventual keyspaces, announces the departure and stops the node.
func (n *Node) depart(ctx context.Context, force bool) error {
	defer n.abortLeave() // has no effect if the node leaves, because it is stopping then
	n.end.draining.Store(true)
	if err := handOverRemoved(ctx, n.removed, force || n.end.deadline.Load() != nil, n.log); err != nil {
		n.end.draining.Store(n.stopping())
		return err
	}
	undo, err := n.handoff.HandOffAll(ctx) // must precede leaving the mesh, because the handoff uses the mesh's links
	switch {
	case err != nil && force:
		n.log.Warn("leaving by force; eventual writes that no other member has are lost", "err", err)
		undo = func() {}
	case err != nil:
		n.end.draining.Store(n.stopping())
		return err
	}
	err = n.leaveMesh(ctx)
	if errors.Is(err, mesh.ErrNotRunning) && !n.stopping() {
		undo()
		n.end.draining.Store(false)
		return fmt.Errorf("%w: the node is still starting, or has stopped: %w", client.ErrUnavailable, err)
	}
	if !errors.Is(err, mesh.ErrNotRunning) {
		n.markLeft()
	}
	n.end.cancel(errStopped) // stop even on error: peers may have received the announcement
	if err != nil {
		return fmt.Errorf("leave: this node announced that it is leaving, but the announcement was not confirmed, so other members may report this node as failed: %w", err)
	}
	return nil
}

// handOverRemoved passes on the removed keyspaces that this node keeps. If the node leaves regardless, it
// only warns of a failure, and saves half of its time for the departure.
func handOverRemoved(ctx context.Context, k *removed.Keeper, regardless bool, log *slog.Logger) error {
	if !regardless {
		return k.HandOver(ctx)
	}
	if deadline, limited := ctx.Deadline(); limited {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)/2)
		defer cancel()
	}
	if err := k.HandOver(ctx); err != nil {
		log.Warn("leaving with the copies of removed keyspaces", "err", err)
	}
	return nil
}

// leaveMesh announces to the other members that this node is leaving the cluster.
func (n *Node) leaveMesh(ctx context.Context) error {
	starting, cancel := context.WithTimeout(ctx, meshStartTimeout)
	defer cancel()
	return n.retryWhileStarting(starting, func() error { return n.mesh.Leave(ctx) })
}

// ForceLeave removes a failed member from the cluster, as if it had left by itself. Its
// ephemeral keys are deleted. If its process is in fact still running, it rejoins with
// its data under a new incarnation (see [Node.Inc]). Removing a member that has already
// left is not an error.
//
// ForceLeave also frees the member's subnet of the container network, which needs a quorum.
// If that or [Config.AfterForceLeave] fails, ForceLeave returns the error, and the member
// stays removed.
func (n *Node) ForceLeave(ctx context.Context, name string) error {
	name = shortname.Of(name)
	err := n.removeMember(ctx, name)
	// A name that is no member can still own a subnet. A member of unknown status keeps its subnet.
	if err != nil && (!errors.Is(err, client.ErrNotFound) || n.directory.View().Has(name)) {
		return err
	}
	owned, releaseErr := subnets.Release(ctx, n, name)
	if n.cfg.AfterForceLeave != nil {
		more, hookErr := n.cfg.AfterForceLeave(ctx, n, name)
		owned, releaseErr = owned || more, errors.Join(releaseErr, hookErr)
	}
	if owned || releaseErr != nil {
		return releaseErr
	}
	return err
}

// removeMember is ForceLeave without releasing what the member owns.
func (n *Node) removeMember(ctx context.Context, name string) error {
	err := n.retryWhileStarting(ctx, func() error { return n.mesh.ForceLeave(ctx, name) })
	switch m := n.directory.View().Member(name); {
	case errors.Is(err, mesh.ErrAlive):
		text := fmt.Sprintf("%s is alive at %s, and only a failed node can be removed; run 'meshkv leave' on it, or stop it and wait until it counts as failed", name, m.Addr)
		if name == n.cfg.Name {
			text = name + " is alive, and is the node that received this call; 'meshkv leave' removes it"
		} else if !m.Healthy() {
			text = name + " may still be alive, and only a failed node can be removed; retry when 'meshkv members' lists it as failed"
		}
		return &usererr.Error{Text: fmt.Sprintf("%v: %s", client.ErrBadRequest, text), Cause: errors.Join(client.ErrBadRequest, err)}
	case errors.Is(err, mesh.ErrUnknownMember) && m.Unmonitored && m.Record != nil:
		return fmt.Errorf("%w: %w: this node does not know its status yet; retry when 'meshkv members' lists it as failed", client.ErrNotFound, err)
	case errors.Is(err, mesh.ErrUnknownMember) && !n.directory.View().Has(name) && n.forceRemoved.contains(name):
		return nil // this node has removed the member, and has not heard from it since
	case errors.Is(err, mesh.ErrUnknownMember):
		return fmt.Errorf("%w: %w", client.ErrNotFound, err)
	case err != nil:
		return fmt.Errorf("%w: %w", client.ErrUnavailable, err)
	}
	n.forceRemoved.add(name)
	// Close the member's incarnations now, which deletes its ephemeral keys. The
	// membership event would do that too, but possibly after the caller's next read.
	n.incarnations.CloseNode(name)
	if n.directory.View().Member(name).Unmonitored { // a member that was reaped causes no event
		n.services.MemberChanged(services.Member{Name: name, Status: client.MemberLeft})
		if m := n.directory.View().Member(name); !m.Unmonitored { // it has just returned
			n.services.MemberChanged(replicas.ServiceMember(m))
		}
	}
	return nil
}

// retryWhileStarting retries op for as long as it fails because the mesh is not running
// yet. This is needed because the API starts serving slightly before the mesh. It
// returns mesh.ErrNotRunning if the node stops or ctx ends first.
func (n *Node) retryWhileStarting(ctx context.Context, op func() error) error {
	for {
		err := op()
		if !errors.Is(err, mesh.ErrNotRunning) || n.stopping() || wait.Sleep(ctx, meshRetryInterval) != nil {
			return err
		}
	}
}
