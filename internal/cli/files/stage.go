package files

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

func (p *pusher) runStages(ctx context.Context) error {
	p.Push.Service, p.Push.HealthyMs = p.draft.opts.Service, p.opts.HealthyFor.Milliseconds()
	p.Push.ExtendsWait = p.Push.Service != ""
	for i, hosts := range p.draft.Rollout.Stages {
		p.opts.Progress(p.draft.Rollout.Describe(i))
		if err := p.runStage(ctx, len(hosts)); p.refused(err) {
			return err
		} else if err != nil {
			return p.withdraw(ctx, fmt.Errorf("stage %d: %w", i+1, err))
		}
	}
	return p.write(ctx, plan.Complete)
}

// runStage returns nil once the first size of the remaining hosts run the push. If one of them drops
// out, the next host takes its place. A plain push is one stage that is already released.
func (p *pusher) runStage(ctx context.Context, size int) error {
	for staged := p.Push.State != plan.Complete; ; {
		names := slices.Clone(p.remaining[:min(size, len(p.remaining))])
		switch {
		case len(p.remaining) < p.draft.opts.MinHosts:
			return unavailablef("--min-hosts is %d, and only %d can still confirm it", p.draft.opts.MinHosts, len(p.remaining))
		case staged && len(names) == 0:
			return unavailablef("all of its hosts have left, or are in maintenance")
		case staged:
			p.Push.Hosts = names
			if err := p.write(ctx, plan.Staged); err != nil {
				return err
			}
		}
		dropped, err := p.await(ctx, names)
		if err != nil {
			return err
		}
		if len(dropped) == 0 {
			p.Applied = names
			return nil
		}
		p.remaining = slices.DeleteFunc(p.remaining, func(name string) bool { return slices.Contains(dropped, name) })
	}
}

// await returns as soon as all the named hosts run the push, or some have dropped out.
func (p *pusher) await(ctx context.Context, names []string) (dropped []string, _ error) {
	limit, began := p.opts.Wait+p.opts.HealthyFor, time.Now()
	poll := time.NewTicker(pollEvery)
	defer poll.Stop()
	for {
		synced := wait.Closed(p.hosts.Synced()) // until then, every host appears to be offline
		progress := plan.Assess(p.Push.ID, names, p.decodeHosts(p.hosts.Range("")))
		if done, err := p.judge(progress); done || err != nil {
			return nil, err
		}
		if synced {
			if dropped, err := p.dropOut(ctx, progress.Pending, time.Since(began)); len(dropped) > 0 || err != nil {
				return dropped, err
			}
		}
		if limit = p.extend(limit, progress.Pending); time.Since(began) >= limit {
			return nil, p.describePending(ctx, progress.Pending, limit)
		}
		if err := p.idle(ctx, poll.C, progress); err != nil {
			return nil, err
		}
	}
}

// extend returns the timeout of a stage, raised by the time that its hosts have waited for health results.
func (p *pusher) extend(limit time.Duration, pending []plan.Host) time.Duration {
	const noticeable = 3 * extensionStep
	base := p.opts.Wait + p.opts.HealthyFor
	for _, h := range pending {
		if h.Live != p.Push.ID {
			continue
		}
		extra := time.Duration(h.ExtraWaitMs) * time.Millisecond
		if extra >= noticeable && limit < base+noticeable {
			p.opts.Progress(h.Name + " waits until a TTL check is updated or expires, which does not count toward --wait")
		}
		limit = max(limit, base+extra)
	}
	return limit
}

// A rejectedError means that a host has reported the failure of a push.
type rejectedError struct{ error }

// judge reports whether a stage has passed, or why it has failed.
func (p *pusher) judge(progress plan.Progress) (passed bool, _ error) {
	now := time.Now()
	history, _ := p.decodePushes(p.pushes.Range(""))
	successor, superseded := history.Successor(p.Push, now)
	mayWiden := p.Push.State != plan.Staged || !p.mayMissReports() // old reports may hide a failure
	switch {
	case len(progress.Failed) > 0:
		return false, rejectedError{describeFailures(progress.Failed)}
	case p.Push.StateAt(now) == plan.Abandoned:
		return false, errors.New("its lease has expired, because this process was suspended")
	case superseded:
		return false, &usererr.Error{Text: fmt.Sprintf("the newer push %s from %s has replaced it", successor.ID, successor.Node), Cause: client.ErrConflict}
	case len(progress.Pending) == 0 && mayWiden:
		return true, nil
	case p.hosts.Err() != nil:
		return false, fmt.Errorf("the reports of the hosts cannot be read: %w", p.hosts.Err())
	}
	return false, nil
}

// mayMissReports reports whether a host of the staged push may have a newer report than the pusher has. A node that is
// cut off, as when its only peer is down, still has those of its own hosts.
func (p *pusher) mayMissReports() bool {
	if _, stale := p.hosts.Stale(); !stale {
		return false
	}
	return p.hosts.Err() != nil || slices.ContainsFunc(p.decodeHosts(p.hosts.Range("")), func(h plan.Host) bool {
		return h.Node != p.node && slices.Contains(p.Push.Hosts, h.Name)
	})
}

// dropOut returns the pending hosts that the push no longer waits for. A plain push gives up on
// unreachable hosts once no other is pending. A stage fails instead, unless their nodes have left,
// because the push may have brought them down.
func (p *pusher) dropOut(ctx context.Context, pending []plan.Host, waited time.Duration) (dropped []string, _ error) {
	if p.Push.State != plan.Staged {
		online, lost := plan.SplitOnline(pending)
		if len(online) > 0 {
			return nil, nil
		}
		p.Lost = append(p.Lost, lost...)
		return lost, nil
	}
	present, departed, err := p.splitDeparted(ctx, pending)
	if err != nil {
		return nil, err
	}
	if lost := slices.DeleteFunc(slices.Clone(present), func(h plan.Host) bool { return h.Online }); len(lost) > 0 {
		return nil, p.describePending(ctx, lost, waited.Round(time.Second))
	}
	for _, h := range departed {
		if h.Live == p.Push.ID && h.Unhealthy != "" {
			return nil, fmt.Errorf("it failed on %s, which has since left: %s", h.Name, h.Unhealthy)
		}
		p.opts.Progress(h.Name + " has left the cluster, so the stage continues without it")
		dropped = append(dropped, h.Name)
	}
	for _, h := range present {
		if h.Drained && h.Live == p.Push.ID {
			p.opts.Progress(h.Name + " is now in maintenance, so the stage continues without it")
			dropped, p.Drained = append(dropped, h.Name), append(p.Drained, h.Name)
		}
	}
	return dropped, nil
}

// idle keeps the lease and the chunks of the push in place, and waits for a change or the next poll.
func (p *pusher) idle(ctx context.Context, poll <-chan time.Time, progress plan.Progress) (err error) {
	if p.Push.State == plan.Staged && time.Since(p.written) >= renewEvery {
		return p.write(ctx, plan.Staged)
	}
	select {
	case <-ctx.Done():
		err = context.Cause(ctx)
	case <-p.changed:
	case <-poll:
		if progress.AwaitsChunks(p.Push.ID) { // a concurrent garbage collection may have deleted one
			_, err = p.restore(ctx, p.draft.content.chunks)
		}
	}
	return err
}

func (p *pusher) describePending(ctx context.Context, hosts []plan.Host, waited time.Duration) error {
	var names []string
	for _, h := range hosts {
		if h.Online && h.Live == p.Push.ID && h.Unhealthy != "" {
			return fmt.Errorf("it failed on %s: %s", h.Name, h.Unhealthy)
		}
		condition, detail := h.Describe(plan.History{p.Push}, time.Now())
		if h.Online {
			names = append(names, fmt.Sprintf("%s (%s: %s)", h.Name, condition, detail))
		} else {
			names = append(names, fmt.Sprintf("%s (%s)", h.Name, plan.Unreachable))
		}
	}
	if len(names) == 0 {
		names = []string{"the pusher's own node (unreachable)"}
	}
	return p.blameClocks(ctx, unavailablef("there is no confirmation after %s from %s", waited, plan.ListNames(names)))
}

func describeFailures(hosts []plan.Host) error {
	var others []string
	for _, h := range hosts[1:] {
		others = append(others, h.Name)
	}
	if len(others) > 0 {
		return fmt.Errorf("it failed on %s: %s; it also failed on %s", hosts[0].Name, hosts[0].Reason, plan.ListNames(others))
	}
	return fmt.Errorf("it failed on %s: %s", hosts[0].Name, hosts[0].Reason)
}

// withdraw ends a staged push, and gives its hosts time to revert. It returns cause, with the outcome.
func (p *pusher) withdraw(ctx context.Context, cause error) error {
	p.Push.Reason = truncate(cause.Error())
	if err := p.write(context.WithoutCancel(ctx), plan.Withdrawn); err != nil {
		return fmt.Errorf("push %s stopped at %w; its hosts revert within %s, because it could not be withdrawn (%v)", p.Push.ID, cause, Lease, err)
	}
	ctx, cancel := context.WithTimeout(ctx, revertWait)
	defer cancel()
	for ctx.Err() == nil && slices.ContainsFunc(p.decodeHosts(p.hosts.Range("")), func(h plan.Host) bool { return h.Online && h.Live == p.Push.ID }) {
		select {
		case <-ctx.Done():
		case <-p.changed:
		}
	}
	return fmt.Errorf("push %s was withdrawn at %w", p.Push.ID, cause)
}
