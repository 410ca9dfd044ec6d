package incarnation

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/backoff"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/replicas"
)

const (
	// pollWorkers is how many nodes are asked for an acknowledgement at the same time.
	pollWorkers = 4
	// A worker backs off between these bounds, depending on how often it has asked a node.
	minPollDelay = 20 * time.Millisecond
	maxPollDelay = 500 * time.Millisecond
	// maxReasons is how many nodes an error message lists.
	maxReasons = 3
)

// These errors end a poll.
var (
	errAcknowledged = errors.New("another node has all the data")
	errYield        = errors.New("another node is leaving at the same time") // the other node has priority, so this node backs off
)

// awaitAck waits until another node has acknowledged all the data that r has now.
func (h *Handoff) awaitAck(ctx context.Context, r *replicas.Replica, keepsData bool) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	p := poll{cfg: &h.cfg, replica: r, inventory: r.Keyspace.Inventory(), keepsData: keepsData, candidates: make(map[string]*candidate)}
	var wg sync.WaitGroup
	for range pollWorkers {
		wg.Go(func() { cancel(p.run(ctx)) })
	}
	wg.Wait()
	if err := context.Cause(ctx); !errors.Is(err, errAcknowledged) {
		// Format err with %v instead of wrapping it. Callers take a timeout error to
		// mean that the outcome is unknown, but here it is certain that nothing has
		// changed.
		return fmt.Errorf("%w: no other node has confirmed that it has all of this node's data in keyspace %s (%s): %v",
			client.ErrUnavailable, r.ID.Name, p.reasons(), err)
	}
	return nil
}

// A poll repeatedly asks the other replicas of a keyspace for a handoff acknowledgement. It
// is safe for concurrent use.
type poll struct {
	cfg       *HandoffConfig
	replica   *replicas.Replica
	inventory keyspace.Inventory // the data that an acknowledgement must cover
	keepsData bool               // the data directory will stay intact, so weaker confirmations suffice

	mu         sync.Mutex            // protects candidates and their fields
	candidates map[string]*candidate // by node name
}

// A candidate is a node that could take over the replica's data.
type candidate struct {
	attempts int
	delay    time.Duration // the backoff after the latest attempt
	busy     bool          // a worker is asking the node right now
	reason   string        // why the node has not acknowledged, for the error message
}

// run is one worker. It asks one node after another until ctx is done or an answer ends the poll.
func (p *poll) run(ctx context.Context) error {
	for {
		holders := p.cfg.Directory.View().ConfiguredHolders(p.replica.ID.Name)
		if len(holders) == 0 && p.keepsData {
			return errAcknowledged // there is no other replica, so the data just stays on disk
		}
		delay := maxPollDelay
		if member, c := p.pick(holders); c != nil {
			reason, err := p.ask(ctx, member)
			p.mu.Lock()
			c.busy, c.reason = false, reason
			c.delay = backoff.Next(c.delay, minPollDelay, maxPollDelay)
			delay = c.delay
			p.mu.Unlock()
			if err != nil {
				return err
			}
		}
		if wait.Sleep(ctx, delay) != nil {
			return context.Cause(ctx)
		}
	}
}

// pick chooses the next node to ask, and marks it as busy. Among the given nodes that
// are alive and not busy, it picks the node that has been asked least often. It returns
// a nil candidate if there is none.
//
// A disposable node may vanish with the data, so it is asked only if no permanent node is alive.
func (p *poll) pick(holders []*peers.Member) (member *peers.Member, best *candidate) {
	if slices.ContainsFunc(holders, func(m *peers.Member) bool { return m.Alive() && !m.Disposable() }) {
		holders = slices.DeleteFunc(holders, (*peers.Member).Disposable)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, m := range holders {
		c := p.candidates[m.Name]
		if c == nil {
			c = &candidate{}
			p.candidates[m.Name] = c
		}
		switch {
		case !m.Alive():
			c.reason = "failed"
		case !c.busy && (best == nil || c.attempts < best.attempts):
			member, best = m, c
		}
	}
	if best != nil {
		best.attempts++
		best.busy = true
	}
	return member, best
}

// ask requests an acknowledgement from one node. It returns the reason why the node cannot
// give one, or an error that ends the poll.
func (p *poll) ask(ctx context.Context, member *peers.Member) (reason string, err error) {
	if member.Level < protocol.Handoff && !p.keepsData {
		return "runs an older version that cannot confirm a handoff: upgrade it first", nil
	}
	ctx, cancel := context.WithTimeout(ctx, ackTimeout)
	defer cancel()
	var ack []byte
	err = p.cfg.Forwarder.Client(ctx, member.Name, func(ctx context.Context, c *client.Client) (err error) {
		if member.Level < protocol.Handoff {
			return p.awaitReadable(ctx, c)
		}
		ack, err = c.Known(ctx, p.replica.ID.String(), AckRequest)
		return err
	})
	switch {
	case errors.Is(err, client.ErrNotFound):
		return "does not have it yet", nil
	case err != nil:
		return "does not answer", nil
	case member.Level < protocol.Handoff:
		return "", errAcknowledged
	case len(ack) == 0 && member.Name < p.cfg.Name:
		return "is leaving too", errYield
	case len(ack) == 0:
		return "is leaving too", nil
	}
	missing, err := p.replica.Keyspace.Unreplicated(p.inventory, ack)
	switch {
	case err != nil:
		p.cfg.Drops.Add("testimony_malformed")
		return err.Error(), nil
	case missing != "":
		return missing, nil
	}
	p.cfg.Forwarder.Prefer(p.replica.ID.Name, member.Name) // forward later calls to that node, so that clients still read their own writes
	return "", errAcknowledged
}

// awaitReadable waits until the node behind c has all the data of the local replica. It
// is the fallback for nodes of protocol version 0, which cannot acknowledge a handoff.
// It gets a consistency token from the local replica and reads an arbitrary key at the
// other node with that token, which blocks until the node has caught up.
func (p *poll) awaitReadable(ctx context.Context, c *client.Client) error {
	const anyKey = "x"
	var token client.Token
	if _, err := p.replica.Keyspace.Get(ctx, anyKey, &client.GetOptions{Token: &token}); err != nil && !errors.Is(err, client.ErrNotFound) {
		return err
	}
	ks, err := c.Keyspace(ctx, p.replica.ID.Name)
	if err != nil {
		return err
	}
	if _, err = ks.Get(ctx, anyKey, &client.GetOptions{After: token}); errors.Is(err, client.ErrNotFound) {
		return nil
	}
	return err
}

// reasons lists why each candidate has not acknowledged.
func (p *poll) reasons() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	var all []string
	for name, c := range p.candidates {
		all = append(all, name+": "+cmp.Or(c.reason, "does not answer"))
	}
	if len(all) == 0 {
		return "no other node holds it"
	}
	slices.Sort(all)
	if over := len(all) - maxReasons; over > 0 {
		all = append(all[:maxReasons], fmt.Sprintf("and %d more", over))
	}
	return strings.Join(all, "; ")
}
