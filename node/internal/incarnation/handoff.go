package incarnation

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/internal/forward"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/replicas"
	"github.com/meshkv/meshkv/node/internal/report"
)

// AckRequest is a reserved replica ID that turns a call of [client.Client.Known] into a
// request to acknowledge a handoff. With any other ID, that call returns the set of
// writes that the given replica has. Nodes of protocol version 0 do not know this
// convention, and answer client.ErrNotFound.
const AckRequest = 0

const (
	// ackTimeout bounds one request for an acknowledgement, and the answering node's wait
	// for its disk.
	ackTimeout = 3 * time.Second
	// finalAckTimeout is how long a replica that is detached from its links waits for an
	// acknowledgement of its last writes.
	finalAckTimeout = 2 * time.Second
	// handoffRetryDelay is the pause after a failed handoff attempt. The replica accepts
	// writes during the pause.
	handoffRetryDelay = 250 * time.Millisecond
	// flushTimeout bounds the wait for peers to take the queued ops.
	flushTimeout = time.Second
)

// HandoffConfig holds the settings and dependencies of a [Handoff].
type HandoffConfig struct {
	Name       string // this node's name
	Persistent bool   // whether this node's replicas are on disk

	Replicas     *replicas.Set
	Directory    *peers.Directory
	Seeds        *peers.Seeds
	Incarnations *Manager
	Forwarder    *forward.Forwarder
	Drops        *report.Drops
	Logger       *slog.Logger

	// Now reads the node's wall clock.
	Now func() time.Time
	// Stopping is closed when the node begins to shut down.
	Stopping <-chan struct{}
}

// A Handoff runs both sides of the handoff protocol for a node. It is safe for concurrent use.
type Handoff struct{ cfg HandoffConfig }

// NewHandoff returns a Handoff.
func NewHandoff(cfg HandoffConfig) *Handoff { return &Handoff{cfg} }

// Acknowledge answers a node that is about to drop its replica of the keyspace with the given
// ID. The answer describes the data that this node has. It is empty if this node is leaving too.
func (h *Handoff) Acknowledge(id string) ([]byte, error) {
	name, _, _ := strings.Cut(id, "#")
	r := h.cfg.Replicas.Get(name)
	if r == nil || r.ID.String() != id || h.cfg.Replicas.IsProvisional(name) {
		return nil, fmt.Errorf("%w: there is no replica of keyspace %s at node %s", client.ErrNotFound, id, h.cfg.Name)
	}
	ctx, cancel := context.WithTimeout(context.Background(), ackTimeout)
	defer cancel()
	ack, err := r.Keyspace.HandoffAck(ctx)
	// Compute ack first, and only then check whether this node is leaving. If this node
	// starts to leave after the check, it must hand off its own data, which by then
	// includes everything in ack. The acknowledged data is therefore still safe.
	if r.Leaving() || !h.cfg.Persistent && wait.Closed(h.cfg.Stopping) {
		return nil, nil
	}
	return ack, err
}

// handOff waits until another node has all the data of r. On success, r rejects writes
// and stays detached from its links until the caller drops r or calls m.abort. On
// failure, r is unchanged.
//
// Set keepsData if the data directory will be left intact, so that the data cannot be
// lost. handOff then also succeeds in two weaker cases: no other replica exists, or the
// other node runs protocol version 0, whose confirmation guarantees less.
func (h *Handoff) handOff(ctx context.Context, r *replicas.Replica, keepsData bool) error {
	for {
		r.SetLeaving(true)
		err := h.awaitAck(ctx, r, keepsData)
		if err == nil {
			h.TransferQuota(ctx, r.Keyspace)        // irreversible, so done only after another node has acknowledged
			h.cfg.Replicas.Flush(ctx, flushTimeout) // also send the last writes to the peers that were not asked to acknowledge
			h.cfg.Replicas.SetDisconnected(r, true)
			final, cancel := context.WithTimeout(ctx, finalAckTimeout)
			err = h.awaitAck(final, r, keepsData)
			cancel()
			if err == nil {
				return nil
			}
			h.cfg.Replicas.SetDisconnected(r, false)
		}
		r.SetLeaving(false)
		if wait.Sleep(ctx, handoffRetryDelay) != nil {
			return err
		}
	}
}

// abort puts r back into service after a successful handOff.
func (h *Handoff) abort(r *replicas.Replica) {
	h.cfg.Replicas.SetDisconnected(r, false)
	r.SetLeaving(false)
}

// TransferQuota gives this node's share of each bounded counter in the keyspaces to
// other nodes, and waits briefly for the transfers to be sent. A share belongs to the
// node's current incarnation (writer ID), so no other node could use it while the node is down.
func (h *Handoff) TransferQuota(ctx context.Context, keyspaces ...*keyspace.Keyspace) {
	if h.cfg.Incarnations.Cause() != keyspace.CauseAge {
		return // this incarnation can no longer write, so it cannot transfer anything
	}
	var counters int
	for _, ks := range keyspaces {
		counters += ks.TransferQuota(h.cfg.Now())
	}
	if counters > 0 {
		h.cfg.Logger.Info("transferred the quota of bounded counters to other nodes, so that they can use this node's share", "counters", counters)
		h.cfg.Replicas.Flush(ctx, flushTimeout)
	}
}
