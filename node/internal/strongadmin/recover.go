package strongadmin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/consensus/placement"
	"github.com/meshkv/meshkv/internal/base/oldmessage"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/system"
)

// Recovering or restoring a keyspace starts a new epoch of that keyspace. The new epoch
// must not reuse any revision or fencing token that the lost replicas may have issued.
// Its numbers therefore start above a lower bound, the floor, which is derived from the
// wall clock.

const (
	// epochClockTolerance is the largest clock error that a recovery or restore
	// accepts. Both derive a lower bound for new revisions from this server's clock.
	// They fail if the clock differs from the peers' clocks by more than this, or is
	// this much earlier than the time of the backup.
	epochClockTolerance = time.Minute
)

// Recover restarts every Raft group that has lost its quorum.
func (a *Admin) Recover(ctx context.Context, o client.RecoverOptions) (report client.Recovery, err error) {
	err = a.run(ctx, func(h *host.Host) error {
		opts := a.recoverOptions(o)
		// A recovery derives its new revisions from the clock only if all servers are
		// upgraded, so check the clock only in that case. A wrong clock matters only if
		// there is something to recover, so do a dry run to find out before reporting
		// it.
		var clockErr error
		if opts.Upgraded {
			clockErr = a.checkEpochClock(o.Floor, time.Time{})
		}
		opts.DryRun = o.DryRun || clockErr != nil
		lost, err := h.RecoverAll(ctx, opts)
		if err == nil && len(lost) > 0 {
			err = clockErr
		}
		report = client.Recovery{DryRun: o.DryRun, Groups: []client.GroupRecovery{}}
		for _, g := range lost {
			report.Groups = append(report.Groups, groupRecovery(g, o.Force))
			if g.Done {
				a.publishGroup(h, append([]string{g.Entry.Keyspace.Name}, g.Keyspaces...))
			}
		}
		if errors.Is(err, host.ErrNotReady) { // report this as ErrUnavailable; ErrNoQuorum would tell the caller of Recover nothing new
			return fmt.Errorf("%w: %s", client.ErrUnavailable, oldmessage.Detail(err, host.ErrNotReady.Error()))
		}
		return err
	}, func(ctx context.Context, c *client.Client) (err error) {
		report, err = c.Recover(ctx, o)
		return err
	})
	return report, err
}

func (a *Admin) recoverOptions(o client.RecoverOptions) host.RecoverOptions {
	return host.RecoverOptions{Servers: a.cfg.Directory.View().Servers(), DryRun: o.DryRun, Force: o.Force, Floor: o.Floor, Upgraded: len(a.oldServers()) == 0}
}

// RecoverKeyspace restarts the Raft group of one keyspace from a single replica. The
// argument survivor names the server that has this replica.
func (a *Admin) RecoverKeyspace(ctx context.Context, name, survivor string) (report client.RecoveryReport, err error) {
	err = a.runOnKeyspace(ctx, name, func(h *host.Host) error {
		o := a.recoverOptions(client.RecoverOptions{})
		if name != host.System && o.Upgraded {
			if err := a.checkEpochClock(0, time.Time{}); err != nil {
				return err
			}
		}
		r, err := h.RecoverFrom(ctx, name, survivor, o)
		if err == nil {
			a.cfg.Strong.Learn(r.Entry)
			report = client.RecoveryReport{Epoch: r.Entry.Keyspace.Epoch, Survivor: survivor, Index: r.Index, Term: r.Term}
		}
		return err
	}, func(ctx context.Context, c *client.Client) (err error) {
		report, err = c.RecoverKeyspace(ctx, name, survivor)
		return err
	})
	return report, err
}

// publishGroup gossips the placement entries of the recovered keyspaces at once.
// Otherwise, this node might route the caller's next request to the old Raft group.
func (a *Admin) publishGroup(h *host.Host, names []string) {
	for _, name := range names {
		if e, ok := h.Entry(name); ok {
			a.cfg.Strong.Publish(e)
		}
	}
}

// groupRecovery converts the outcome for one group to its API form.
func groupRecovery(g host.LostGroup, force bool) client.GroupRecovery {
	k := &g.Entry.Keyspace
	r := client.GroupRecovery{
		Name: k.Name, Keyspaces: append([]string{}, g.Keyspaces...), Voters: g.Voters, Lost: g.Missing,
		Survivor: g.Survivor, Index: g.Last.Index, Term: g.Last.Term, Done: g.Done, Epoch: k.Epoch,
	}
	switch {
	case g.Survivor != "":
		r.Action = client.RecoverFromSurvivor
	case force:
		r.Action = client.RecoverReset
	default:
		r.Action = client.RecoverNoSurvivor
	}
	if g.Done {
		r.Floor = k.Floor.Value
	}
	return r
}

// oldServers returns the servers whose version is too old to raise a keyspace's
// revisions after a recovery (see protocol.Floors). Failed servers are included, because
// they may return.
func (a *Admin) oldServers() (old []string) {
	for _, m := range a.cfg.Directory.View().Monitored {
		if !m.Left() && m.Level < protocol.Floors && m.IsServer() {
			old = append(old, m.Name)
		}
	}
	return old
}

// checkEpochClock returns an error if this server's clock disagrees with the peers'
// clocks, or is earlier than the time of the backup. The clock matters because a
// recovery or restore derives the lower bound for new revisions (the floor) from it. If
// the operator has specified a floor, the clock is not used and not checked.
func (a *Admin) checkEpochClock(floor uint64, backup time.Time) error {
	if floor > 0 {
		return nil
	}
	const advice = "correct the clock, use another server, or set a floor above every revision and fencing token issued so far (the floor is the number above which new ones are issued)"
	if behind := backup.Sub(a.cfg.Now()); behind > epochClockTolerance {
		return fmt.Errorf("%w: the clock of %s is %s behind the time of the backup; %s", client.ErrConflict, a.cfg.Name, behind.Round(time.Second), advice)
	}
	if off := a.peerClockOffset(); off > epochClockTolerance {
		return fmt.Errorf("%w: the clock of %s differs from its peers' by %s; %s", client.ErrConflict, a.cfg.Name, off.Round(time.Second), advice)
	}
	return nil
}

// peerClockOffset returns the median offset of the peers' clocks. With an even number
// of peers, it returns the smaller of the two middle offsets, so that one peer with a
// wrong clock does not outweigh one peer with a correct clock.
func (a *Admin) peerClockOffset() time.Duration {
	offsets := peers.ClockOffsets(a.cfg.Published.Links())
	if len(offsets) == 0 {
		return 0
	}
	slices.SortFunc(offsets, func(x, y time.Duration) int { return cmp.Compare(x.Abs(), y.Abs()) })
	return offsets[(len(offsets)-1)/2].Abs()
}

// StartEpoch prepares a strong keyspace for a restore, by making its revisions and
// fencing tokens continue above a new lower bound. It returns that bound, the floor.
// The keyspace's Raft group may not have applied the floor yet when StartEpoch returns.
func (a *Admin) StartEpoch(ctx context.Context, spec client.KeyspaceSpec, o client.EpochOptions) (floor uint64, err error) {
	if err := system.CheckUserName(spec.Name); err != nil {
		return 0, err
	}
	exists := a.cfg.Strong.Exists(spec.Name)
	mustNotBeEventual := spec.Name
	if o.Shadow {
		mustNotBeEventual = ""
	}
	err = a.runOnKeyspace(ctx, mustNotBeEventual, func(h *host.Host) error {
		if old := a.oldServers(); len(old) > 0 { // "meshkv restore" matches this text
			return fmt.Errorf("%w: a new epoch needs version 0.3 at every server; upgrade %s, or remove it with force-leave", client.ErrConflict, strings.Join(old, ", "))
		}
		if err := a.checkEpochClock(o.Floor, o.SeenAt); err != nil {
			return err
		}
		r := host.EpochRequest{Now: a.cfg.Now(), AtLeast: o.Floor, Seen: placement.Floor{Value: o.Seen}}
		if !o.SeenAt.IsZero() {
			r.Seen.Time = o.SeenAt.UnixMicro()
		}
		estimate, err := placement.NextFloor(r.Now, r.AtLeast, r.Seen)
		if err != nil {
			return fmt.Errorf("%w: %w", client.ErrConflict, err)
		}
		if floor = estimate.Value; o.DryRun {
			return nil
		}
		// Prepare relies on the history, which the epoch discards. Another call may have only just
		// created the keyspace, and not have prepared it yet.
		if exists {
			if err := a.cfg.Prepare(ctx, spec.Name); err != nil {
				return err
			}
		}
		e, err := h.StartEpoch(ctx, hostSpec(spec), r)
		if err == nil {
			floor = e.Keyspace.Floor.Value
			a.cfg.Strong.Publish(e)
		}
		return err
	}, func(ctx context.Context, c *client.Client) (err error) {
		floor, err = c.StartEpoch(ctx, spec, o)
		return err
	})
	if err != nil || o.DryRun {
		return floor, err
	}
	if err := a.announce(ctx, spec.Name, !exists); err != nil {
		return 0, err
	}
	return floor, nil
}
