package security

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/base/audit"
	"github.com/meshkv/meshkv/internal/base/pulse"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/trust"
)

// Trust records (signed permissions, revocations and CA changes) are replicated in
// control frames on encrypted links. A new record is pushed to every peer at once. In
// addition, two nodes A and B compare their records when their link is established, and
// every antiEntropyInterval after that:
//
//  1. A sends the digest of all its records (frameDigest).
//  2. If B's digest differs, B sends the digest of each record it has (frameDigestList).
//  3. A sends the records that B lacks (frameRecords).
const (
	frameDigest     = 2 // payload: one 32-byte digest of all records
	frameDigestList = 3 // payload: a 32-byte digest for each record
	frameRecords    = 4 // payload: see trust.AppendRecords

	antiEntropyInterval = 30 * time.Second
)

// A RecordExchange replicates trust records over one encrypted link. It implements
// [peers.Exchange]. The link's sending goroutine calls Pending and Send, and its receiving
// goroutine calls Receive.
type RecordExchange struct {
	m    *Manager
	peer trust.Peer // identity in the peer's certificate
	link *mesh.Link // only for the peer's name and address in logs
	wake func()     // wakes the sending goroutine

	pending atomic.Bool // Send has work to do
	cursor  uint64      // how far this link has pushed the vault's new records (see vault.News); used only by Send

	mu     sync.Mutex // protects queued
	queued outgoing
}

// outgoing lists the anti-entropy messages that the next Send must write.
type outgoing struct {
	digest     bool           // send frameDigest
	digestList bool           // send frameDigestList
	missing    bool           // send the records that are not in peerHas
	peerHas    []trust.Digest // from the peer's frameDigestList
}

// NewExchange starts replicating trust records over l. The exchange calls wake whenever it
// has something to send. NewExchange returns nil if the link is not encrypted.
func (m *Manager) NewExchange(l *mesh.Link, wake func()) peers.Exchange {
	peer, ok := l.Proven()
	if !ok {
		return nil
	}
	return m.newExchange(peer, l, wake)
}

func (m *Manager) newExchange(peer trust.Peer, l *mesh.Link, wake func()) *RecordExchange {
	// Push only the records that are added from now on. The peer gets the older ones
	// through the first anti-entropy round.
	_, cursor, _ := m.vault.News(0)
	x := &RecordExchange{m: m, peer: peer, link: l, wake: wake, cursor: cursor, queued: outgoing{digest: true}}
	x.pending.Store(true)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.exchanges = append(m.exchanges, x)
	return x
}

// Close stops the exchange. Call it when the link has ended.
func (x *RecordExchange) Close() {
	x.m.mu.Lock()
	defer x.m.mu.Unlock()
	x.m.exchanges = slices.DeleteFunc(x.m.exchanges, func(other *RecordExchange) bool { return other == x })
}

func (m *Manager) allExchanges() []*RecordExchange {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.exchanges)
}

// replicateRecords wakes all exchanges when the vault has a new record, and starts periodic
// anti-entropy rounds, until ctx is done.
func (m *Manager) replicateRecords(ctx context.Context) {
	timer := time.NewTimer(antiEntropyInterval)
	defer timer.Stop()
	for changed := m.vault.Changed(); ; {
		startRound := false
		select {
		case <-ctx.Done():
			m.retrySave()
			return
		case <-changed:
			changed = m.vault.Changed() // resubscribe before waking the exchanges, so that no record is missed
		case <-timer.C:
			timer.Reset(pulse.Until(time.Now(), antiEntropyInterval))
			startRound = true
			m.retrySave()
		}
		for _, x := range m.allExchanges() {
			x.enqueue(func(o *outgoing) { o.digest = o.digest || startRound })
		}
	}
}

// retrySave writes the records to disk if an earlier attempt has failed.
func (m *Manager) retrySave() {
	if _, err := m.vault.Merge(); err != nil {
		m.cluster.Logger.Warn("changes to clients, revocations or other trust records are in effect, but could not be saved to disk", "err", err)
	}
}

// enqueue applies update to the queued messages and wakes the sending goroutine.
func (x *RecordExchange) enqueue(update func(*outgoing)) {
	x.mu.Lock()
	update(&x.queued)
	x.mu.Unlock()
	x.pending.Store(true)
	x.wake()
}

// dequeue returns and clears the queued messages.
func (x *RecordExchange) dequeue() (o outgoing) {
	x.mu.Lock()
	defer x.mu.Unlock()
	o, x.queued = x.queued, outgoing{}
	return o
}

// Pending reports whether Send has work to do.
func (x *RecordExchange) Pending() bool { return x.pending.Load() }

// Send calls write with each pending frame.
func (x *RecordExchange) Send(write func(frame []byte) error) error {
	if !x.pending.Swap(false) {
		return nil
	}
	if err := x.send(write); err != nil {
		return fmt.Errorf("send security records to the peer: %w", err)
	}
	return nil
}

// send writes the pending frames. It encodes them one at a time, because all records
// together may take 64 MiB.
//
// It sends nothing to a peer that is no longer trusted. That matters because the record
// that revokes a node contains a new cluster secret, which the revoked node must not
// learn.
func (x *RecordExchange) send(write func(frame []byte) error) error {
	v, queued := x.m.vault, x.dequeue()
	var digestFrames [][]byte // small enough to encode up front
	add := func(kind byte, payload []byte) {
		digestFrames = append(digestFrames, append([]byte{0, kind}, payload...))
	}
	records, cursor, complete := v.News(x.cursor)
	x.cursor = cursor
	if queued.digest || !complete {
		digest := v.Digest()
		add(frameDigest, digest[:])
	}
	if queued.digestList {
		var b []byte
		v.Trust(func(s *trust.Store) {
			for _, d := range s.Digests() {
				b = append(b, d[:]...)
			}
		})
		add(frameDigestList, b)
	}
	if queued.missing {
		v.Trust(func(s *trust.Store) { records = s.Missing(queued.peerHas) })
	}
	// A revoked peer must not receive the record that revokes it.
	// Check the peer after reading the records, which may include its revocation.
	if err := v.CheckPeer(x.peer); err != nil {
		return err
	}
	for _, frame := range digestFrames {
		if err := write(frame); err != nil {
			return err
		}
	}
	for len(records) > 0 {
		frame := []byte{0, frameRecords}
		for len(records) > 0 && len(frame) < peers.MaxFrame {
			frame, records = trust.AppendRecords(frame, records[:1]), records[1:]
		}
		if err := write(frame); err != nil {
			return err
		}
	}
	return nil
}

// Receive handles a control frame from the peer. After an error, the link must be closed.
func (x *RecordExchange) Receive(kind byte, payload []byte) error {
	const digestSize = len(trust.Digest{})
	switch kind {
	case frameDigest:
		if len(payload) != digestSize {
			return fmt.Errorf("%w: the peer sent a security record digest of %d bytes, which is not a valid length", peers.ErrMalformed, len(payload))
		}
		if trust.Digest(payload) != x.m.vault.Digest() {
			x.enqueue(func(o *outgoing) { o.digestList = true })
		}
	case frameDigestList:
		if len(payload)%digestSize != 0 {
			return fmt.Errorf("%w: the peer sent a list of security record digests of %d bytes, which is not a valid length", peers.ErrMalformed, len(payload))
		}
		var has []trust.Digest
		for d := range slices.Chunk(payload, digestSize) {
			has = append(has, trust.Digest(d))
		}
		x.enqueue(func(o *outgoing) { o.missing, o.peerHas = true, has })
	case frameRecords:
		// On error, log it but keep the link open, because a peer with a newer version
		// may send records that this version does not understand. The valid records are
		// applied in any case.
		if err := x.merge(payload); err != nil {
			x.m.cluster.Drops.Add("records_refused")
			x.m.cluster.Logger.Warn("rejected trust records (permissions, revocations or CA changes) from a peer", "peer", x.link.Peer.Name, "err", err)
		}
	}
	return nil
}

// merge adds the encoded records to the vault, and writes the new ones to the audit log.
func (x *RecordExchange) merge(payload []byte) error {
	records, err := trust.ParseRecords(slices.Clone(payload)) // records alias the buffer they are parsed from
	if err != nil {
		return err
	}
	added, err := x.m.vault.Merge(records...)
	for _, r := range added {
		x.m.audit.Note(audit.Event{Time: x.m.vault.Now(), Client: x.link.Peer.Name, Via: "node", Address: x.link.Addr(), Call: r.String(), Outcome: "done"})
	}
	return err
}
