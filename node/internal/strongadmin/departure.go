package strongadmin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/health"
)

const (
	// departureGrace is how long a request to decommission a server, or to let it
	// leave, waits for an election to end or for a new server to register. After that,
	// the request is refused.
	departureGrace = 3 * time.Second
	// newServerGrace replaces departureGrace while this node may be yet to learn the address of a
	// new server, or to connect to it.
	newServerGrace = 10 * time.Second
	// departureRetry is the interval of the checks during departureGrace.
	departureRetry = 250 * time.Millisecond
	// registrationTimeout is how long a decommission waits for a server that restarted
	// with an empty disk to register that disk in the placement table.
	registrationTimeout = 15 * time.Second
	// drainCheckInterval is how often a running drain checks that it can still finish.
	drainCheckInterval = 2 * time.Second
	// drainBlockedFor is how long a running drain may be unable to finish before it is canceled.
	drainBlockedFor = 10 * time.Second
	// abandonTimeout bounds Abandon.
	abandonTimeout = time.Second
	// leaveDrainTimeout bounds how long Leave waits for replicas to move.
	leaveDrainTimeout = time.Hour
)

// Decommission moves all replicas away from a server, or refuses without changing anything.
func (a *Admin) Decommission(ctx context.Context, server string) error {
	return a.run(ctx, func(h *host.Host) error {
		facts, err := a.checkDeparture(ctx, server)
		if err != nil {
			return err
		}
		return a.drain(ctx, h, server, facts)
	}, func(ctx context.Context, c *client.Client) error { return c.Decommission(ctx, server) })
}

// Recommission lets a decommissioned server hold replicas again.
func (a *Admin) Recommission(ctx context.Context, server string) error {
	return a.run(ctx, func(h *host.Host) error { return h.TakeBack(ctx, server) },
		func(ctx context.Context, c *client.Client) error { return c.TakeBack(ctx, server) })
}

// checkDeparture asks all servers for the state of their Raft replicas, and returns the
// result. It also returns an error if the named server cannot give up its replicas.
func (a *Admin) checkDeparture(ctx context.Context, server string) (*health.Facts, error) {
	for start := time.Now(); ; {
		facts := a.cfg.Health.Survey(ctx)
		if ctx.Err() != nil { // the servers had no time to answer
			return facts, fmt.Errorf("%w: could not check the replicas of server %s in time: %w", client.ErrTimeout, server, ctx.Err())
		}
		err := facts.CheckDeparture(server)
		if err == nil {
			return facts, nil
		}
		if time.Since(start) >= a.refusalGrace(facts, err) || wait.Sleep(ctx, departureRetry) != nil {
			return facts, departureError(err)
		}
	}
}

// refusalGrace returns how long to retry a departure that was refused with err, because the
// cause may end by itself.
func (a *Admin) refusalGrace(facts *health.Facts, err error) time.Duration {
	view := a.cfg.Directory.View()
	// The placement table can list a new server before gossip has reported it to this node.
	unreached := func(s health.Server) bool {
		m := view.Member(s.Name)
		isNew := m.Unmonitored || m.Alive() && time.Since(m.Since) < newServerGrace
		return isNew && !s.Up && !s.Left && !s.Draining
	}
	tolerance, _ := facts.Tolerance()
	switch {
	case errors.Is(err, health.ErrNoLeader) && tolerance >= 0:
		return departureGrace
	case !errors.Is(err, health.ErrNeeded):
		return 0
	case slices.ContainsFunc(facts.Servers, unreached):
		return newServerGrace
	case slices.ContainsFunc(facts.Servers, func(s health.Server) bool { return s.Up && !s.Registered }):
		return departureGrace
	}
	return 0
}

// departureError converts an error of health.Facts.CheckDeparture to an error of the API.
func departureError(err error) error {
	if errors.Is(err, health.ErrNoLeader) {
		return fmt.Errorf("%w: %w", client.ErrNoQuorum, err)
	}
	return fmt.Errorf("%w: %w", client.ErrConflict, err)
}

// drain marks a server as draining and waits until the server has no replicas. If
// moving the replicas becomes impossible, for example because the spare server fails,
// drain removes the mark again. Otherwise the server could lose its replicas at some
// unexpected later time.
func (a *Admin) drain(ctx context.Context, h *host.Host, server string, before *health.Facts) error {
	// If the server restarted with an empty disk, wait until it has registered that
	// disk with the cluster. Registering overwrites the cluster's record of the server,
	// so it would erase the draining mark that is set below.
	for start := time.Now(); before.AwaitsRegistration(server); before = a.cfg.Health.Survey(ctx) {
		if time.Since(start) >= registrationTimeout || wait.Sleep(ctx, departureRetry) != nil {
			return fmt.Errorf("%w: %s has restarted with an empty disk and has not registered the disk yet; retry when the server is ready, or stop it first", client.ErrConflict, server)
		}
	}
	if err := h.Drain(ctx, server); err != nil {
		return err
	}
	for possible := time.Now(); ; {
		attempt, cancel := context.WithTimeout(ctx, drainCheckInterval)
		err := h.AwaitDrained(attempt, server)
		expired := attempt.Err() != nil
		cancel()
		if !expired || err == nil || ctx.Err() != nil {
			return waitError(err)
		}
		facts := a.cfg.Health.Survey(ctx)
		if now := facts.Server(server); now.Registered && !now.Draining && ctx.Err() == nil {
			return fmt.Errorf("%w: the decommission of %s was undone while its replicas were moving, or the server has restarted with another disk; run the decommission again if you still want it", client.ErrConflict, server)
		}
		blocked := facts.CheckDeparture(server)
		if blocked == nil || ctx.Err() != nil {
			possible = time.Now()
		} else if time.Since(possible) >= drainBlockedFor {
			if before.Server(server).Draining || a.cancelDrain(ctx, h, server) != nil {
				blocked = fmt.Errorf("%w. The server remains decommissioned; 'meshkv decommission %s --undo' cancels that", blocked, server)
			}
			return departureError(blocked)
		}
	}
}

func (a *Admin) cancelDrain(ctx context.Context, h *host.Host, server string) error {
	ctx, cancel := context.WithTimeout(ctx, drainCheckInterval)
	defer cancel()
	return h.TakeBack(ctx, server)
}

// PrepareLeave moves this server's replicas to other servers before it leaves the cluster.
func (a *Admin) PrepareLeave(ctx context.Context) error {
	h := a.cfg.Strong.Host()
	if h == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, leaveDrainTimeout)
	defer cancel()
	go func() {
		select {
		case <-a.cfg.Stopped:
			cancel()
		case <-ctx.Done():
		}
	}()
	err := a.drainSelf(ctx, h)
	if err != nil && wait.Closed(a.cfg.Stopped) {
		return fmt.Errorf("%w: the node was stopped before its replicas had moved, and has not left the cluster", client.ErrDraining)
	}
	return err
}

// AbortLeave lets this server hold replicas again if PrepareLeave has drained it. A
// decommission by an operator stays in effect.
func (a *Admin) AbortLeave() {
	if h := a.cfg.Strong.Host(); h != nil {
		h.AbortLeave()
	}
}

// Abandon marks this server as draining although it could not leave, because it is about to stop
// and lose its replicas. They are then replaced as soon as there is a spare server, and not only
// after the grace period for a server that may return.
func (a *Admin) Abandon(ctx context.Context) {
	h := a.cfg.Strong.Host()
	if h == nil || ctx.Err() != nil { // a leave that has run out of time keeps its mark
		return
	}
	ctx, cancel := context.WithTimeout(ctx, abandonTimeout)
	defer cancel()
	h.ResumeLeave()
	if err := h.Drain(ctx, a.cfg.Name); err != nil {
		a.cfg.Logger.Debug("failed to mark this server as draining", "err", err)
	}
}

// ResumeLeave is called when a new leave starts. If an earlier AbortLeave has not taken
// effect yet, ResumeLeave cancels it, so that the server stays drained.
func (a *Admin) ResumeLeave() {
	if h := a.cfg.Strong.Host(); h != nil {
		h.ResumeLeave()
	}
}

// drainSelf drains this server, unless it holds no replica that the cluster needs.
func (a *Admin) drainSelf(ctx context.Context, h *host.Host) error {
	self := a.cfg.Name
	facts, err := a.checkDeparture(ctx, self)
	switch relaying := facts.CheckRelay(self); {
	case errors.Is(err, client.ErrTimeout):
		return err
	case relaying != nil:
		return departureError(relaying)
	case !facts.Holds(self), a.isEmptyCluster(facts):
		return nil
	case err == nil:
		return toClientError(a.drainToLeave(ctx, h, facts))
	}
	if lost := facts.Losses(self); lost != "" {
		return fmt.Errorf("%w. Leaving by force loses %s", err, lost)
	}
	return err
}

// drainToLeave moves all replicas off this server, and keeps it from receiving new ones
// until it is restarted. If an operator had already decommissioned the server, it stays
// decommissioned after a restart too.
func (a *Admin) drainToLeave(ctx context.Context, h *host.Host, facts *health.Facts) error {
	self := a.cfg.Name
	if facts.Server(self).Draining {
		return a.drain(ctx, h, self, facts)
	}
	record := func(leaving bool) {
		if err := h.SetLeaving(leaving); err != nil { // only log the error, so that a server with a full disk can still leave
			a.cfg.Logger.Warn("failed to record on disk whether this server is leaving the cluster", "leaving", leaving, "err", err)
		}
	}
	record(true)
	err := a.drain(ctx, h, self, facts)
	if err != nil && ctx.Err() == nil { // the drain was refused, not interrupted
		record(false)
	}
	return err
}

// isEmptyCluster reports whether this node is the only member and there are no strong
// keyspaces. The node can then leave without moving any Raft replica.
func (a *Admin) isEmptyCluster(f *health.Facts) bool {
	return len(a.cfg.Directory.View().Others()) == 0 && !slices.ContainsFunc(f.Groups, func(g health.Group) bool {
		return len(g.Keyspaces) > 0 || len(g.Replicas) > 1
	})
}
