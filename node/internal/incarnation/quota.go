package incarnation

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/fanout"
	"github.com/meshkv/meshkv/internal/base/pulse"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/replicas"
)

const (
	// inheritInterval is how often a node checks for quota to inherit.
	inheritInterval = 8 * pulse.Beat
	// catchUpTime is how long a write may take to reach another replica before an attempt to inherit fails.
	catchUpTime = time.Second
)

// RunInheritance takes over the bounded counter quota of this node's earlier incarnations, until ctx
// is done. docs/design/replicas.md explains why no counter can fall below its bound.
func (h *Handoff) RunInheritance(ctx context.Context) {
	var waiting []*replicas.Replica // whose delay has been logged
	for wait.Sleep(ctx, pulse.Until(time.Now(), inheritInterval)) == nil {
		due := h.dueReplicas()
		errs := make([]error, len(due))
		wg := fanout.New(maxConcurrentHandoffs)
		for i, r := range due {
			wg.Go(func() { errs[i] = h.inherit(ctx, r) })
		}
		wg.Wait()
		for i, r := range due {
			if errs[i] != nil && ctx.Err() == nil && !slices.Contains(waiting, r) {
				h.cfg.Logger.Info("the bounded counter quota that this node had before its restart is unusable until all replicas have answered; will retry",
					"keyspace", r.ID.Name, "err", errs[i])
			}
		}
		waiting = due
	}
}

// InheritUnreplicated takes over the quota in the keyspaces that have no other replica. It does not
// block, so a node without peers has its quota before the first client asks.
func (h *Handoff) InheritUnreplicated() {
	for _, r := range h.dueReplicas() {
		if len(h.cfg.Directory.View().PossibleHolders(r.ID.Name)) == 0 {
			successor := keyspace.QuotaSuccessor{Keyspace: r.Keyspace}
			successor.Claim(h.cfg.Now())
			successor.Inherit(h.cfg.Now())
		}
	}
}

// dueReplicas returns the synced replicas in which there is quota to inherit.
func (h *Handoff) dueReplicas() (due []*replicas.Replica) {
	ended := h.cfg.Incarnations.ended.list()
	if len(ended) == 0 || h.cfg.Incarnations.cfg.Draining() || !h.cfg.Replicas.Status(holdings.Members).Verified {
		return nil
	}
	for _, r := range h.cfg.Replicas.All() {
		synced := r.State() == knowledge.Synced && r.Complete() && !r.Leaving()
		if synced && (keyspace.QuotaSuccessor{Keyspace: r.Keyspace}).Due(ended) {
			due = append(due, r)
		}
	}
	return due
}

// inherit makes one attempt to take over the quota that is due in r.
func (h *Handoff) inherit(ctx context.Context, r *replicas.Replica) error {
	holders := h.cfg.Directory.View().PossibleHolders(r.ID.Name)
	if i := slices.IndexFunc(holders, func(m *peers.Member) bool { return !m.Healthy() }); i >= 0 {
		return fmt.Errorf("replica %s is down", holders[i].Name)
	}
	successor := keyspace.QuotaSuccessor{Keyspace: r.Keyspace}
	claims := successor.Claim(h.cfg.Now())
	if len(holders) > 0 {
		if err := h.confirmClaims(ctx, r, holders, claims); err != nil {
			return err
		}
	}
	// A replica that has restarted or left may have passed a write to another one after that had answered.
	sameRun := func(a, b *peers.Member) bool { return a.Name == b.Name && a.Inc == b.Inc }
	if !slices.EqualFunc(holders, h.cfg.Directory.View().PossibleHolders(r.ID.Name), sameRun) {
		return errors.New("a replica has restarted, joined or left")
	}
	successor.Inherit(h.cfg.Now())
	return nil
}

// confirmClaims returns nil if all replicas have stored the claims, and r has all their writes.
func (h *Handoff) confirmClaims(ctx context.Context, r *replicas.Replica, holders []*peers.Member, claims crdt.Dots) error {
	if err := wait.Sleep(ctx, catchUpTime); err != nil {
		return err
	}
	acks, err := h.collectAcks(ctx, r, holders)
	if err != nil {
		return err
	}
	if err := wait.Sleep(ctx, catchUpTime); err != nil {
		return err
	}
	for i, ack := range acks {
		if err := (keyspace.QuotaSuccessor{Keyspace: r.Keyspace}).Confirms(ack, claims); err != nil {
			return fmt.Errorf("replica %s: %w", holders[i].Name, err)
		}
	}
	return nil
}

// collectAcks returns the handoff acknowledgement of each holder, or the error of one that gave none.
func (h *Handoff) collectAcks(ctx context.Context, r *replicas.Replica, holders []*peers.Member) ([][]byte, error) {
	acks, errs := make([][]byte, len(holders)), make([]error, len(holders))
	wg := fanout.New(pollWorkers)
	for i, member := range holders {
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, ackTimeout)
			defer cancel()
			err := h.cfg.Forwarder.Client(ctx, member.Name, func(ctx context.Context, c *client.Client) (err error) {
				acks[i], err = c.Known(ctx, r.ID.String(), AckRequest)
				return err
			})
			if err != nil {
				errs[i] = fmt.Errorf("replica %s: %w", member.Name, err)
			} else if len(acks[i]) == 0 {
				errs[i] = fmt.Errorf("replica %s is leaving", member.Name)
			}
		})
	}
	wg.Wait()
	return acks, cmp.Or(errs...)
}
