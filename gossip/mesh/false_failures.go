package mesh

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/vmihailenco/msgpack/v5"
)

// SWIM assumes that every member reaches most others. A member that does not will
// suspect healthy members, miss their refutations, and declare them dead. This file has
// three defenses: indirectPingOverLink keeps such a member from raising the suspicion,
// floodUpdates delivers the suspicion and its refutation, and deathFilter keeps the
// others from believing a premature report.

// indirectPingOverLink sends a copy of the indirect ping in packet b to one linked
// peer, once per probe. memberlist picks its intermediaries at random, so this node may
// reach none of them. With the copy, a probe fails only if a peer that this node does
// reach gets no ack either.
func (m *Mesh) indirectPingOverLink(b []byte) {
	var p indirectPing
	if msgpack.Unmarshal(firstMessage(b)[1:], &p) != nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.lastIndirectPing == p.SeqNo {
		return
	}
	m.lastIndirectPing = p.SeqNo
	var usable []*Link
	for name, l := range m.byName {
		if name != p.Node && l.Peer.Level >= levelRelays && l.active() {
			usable = append(usable, l)
		}
	}
	if len(usable) > 0 {
		usable[rand.IntN(len(usable))].enqueue(framePacket, bytes.Clone(b)) // best effort, like any datagram
	}
}

// floodPeriod is how long a node in a large cluster floods updates after it has received a
// suspicion or a report of a death.
const floodPeriod = 10 * time.Second

// floodUpdates sends the membership updates in outgoing packet b over all links too.
// memberlist sends an update only a few times. If those packets go to members that the
// sender does not reach, or that already have the update, a refutation is lost, and its
// member is declared dead.
//
// In a small cluster, flooding does not wait for signs of a bad network, because the one
// member that connects two sites reaches everybody, and sees none. In a large one, it would
// add to the cost of every join, so it starts with a suspicion, and pauses in an overload.
func (m *Mesh) floodUpdates(b []byte) {
	if m.large.Load() && (m.ShedsLoad() || time.Since(m.transport.deaths.lastReport()) > floodPeriod) {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	eachMessage(b, func(message []byte) {
		if !isUpdate(message[0]) || m.flooded.checkAndAdd(message, time.Now()) {
			return
		}
		message = bytes.Clone(message)
		for _, l := range m.byName {
			if l.Peer.Level >= levelRelays {
				l.enqueue(framePacket, message) // best effort, like any datagram
			}
		}
	})
}

// passOnUpdate floods packet b, which has arrived on a link, if it is a new alive or suspect
// message and the cluster is small. memberlist would usually pass the message on too. But its
// queue (as of version 0.7.0) reuses IDs, so a message can overwrite an unsent one of the same size.
func (m *Mesh) passOnUpdate(b []byte) {
	var update suspectMessage // an alive message has the fields Incarnation and Node too
	if m.large.Load() || len(b) == 0 || b[0] != aliveMessageType && b[0] != suspectMessageType || msgpack.Unmarshal(b[1:], &update) != nil {
		return
	}
	// SWIM orders a member's updates by incarnation, and a suspicion after the alive
	// message. Only an update of a higher rank is passed on, so none circulates.
	rank := 2 * uint64(update.Incarnation)
	if b[0] == suspectMessageType {
		rank++
	}
	m.mu.Lock()
	rec := m.roster.records[update.Node]
	isNew := rec != nil && rank > rec.passedOnRank
	if isNew {
		rec.passedOnRank = rank
	}
	m.mu.Unlock()
	if isNew {
		m.floodUpdates(b)
	}
}

// active reports whether the link is open and has received data recently.
func (l *Link) active() bool { return l.Err() == nil && time.Since(l.Heard()) <= l.timing.linkQuiet() }

// maxSuspicions is the maximum number of members in a deathFilter. A full filter is
// cleared, which at worst makes this node wait for its own suspicion timeouts.
const maxSuspicions = 4096

// A deathFilter turns a report that a member is dead into a suspicion, unless the
// member has had time to refute one. memberlist believes such a report at once and
// passes it on, even if the reporter's suspicion never reached the member.
//
// The filter does not delay the detection of a crash, because the suspicion then
// precedes the report. It is safe for concurrent use.
type deathFilter struct {
	refutationPeriod time.Duration

	mu         sync.Mutex           // protects the fields below
	suspicions map[uint64]suspected // by memberID
	reported   time.Time            // see lastReport
}

// lastReport returns when the latest suspicion or report of a death arrived.
func (f *deathFilter) lastReport() time.Time {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.reported
}

// suspected records when the first suspicion of a SWIM incarnation arrived.
type suspected struct {
	incarnation uint32
	since       time.Time
}

// filter rewrites the premature reports in memberlist packet b, in place.
func (f *deathFilter) filter(b []byte, now time.Time) {
	inner := b
	if len(b) > 5 && b[0] == crcMessage {
		if inner = b[5:]; crc32.ChecksumIEEE(inner) != binary.BigEndian.Uint32(b[1:]) {
			return // memberlist drops the packet
		}
	}
	changed := false
	eachMessage(b, func(message []byte) { changed = f.filterMessage(message, now) || changed })
	if changed && len(inner) < len(b) {
		binary.BigEndian.PutUint32(b[1:], crc32.ChecksumIEEE(inner))
	}
}

// filterMessage handles one message, and reports whether it rewrote the message.
func (f *deathFilter) filterMessage(b []byte, now time.Time) bool {
	if b[0] != suspectMessageType && b[0] != deadMessageType {
		return false
	}
	var report suspectMessage // both types have the same fields
	if msgpack.Unmarshal(b[1:], &report) != nil || report.From == report.Node {
		return false // a member that leaves reports itself as dead
	}
	id := memberID(report.Node)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.reported = now
	s, known := f.suspicions[id]
	if !known || s.incarnation < report.Incarnation {
		if f.suspicions == nil || !known && len(f.suspicions) >= maxSuspicions {
			f.suspicions = make(map[uint64]suspected)
		}
		s = suspected{report.Incarnation, now}
		f.suspicions[id] = s
	}
	if b[0] != deadMessageType || s.incarnation == report.Incarnation && now.Sub(s.since) >= f.refutationPeriod {
		return false
	}
	b[0] = suspectMessageType
	return true
}

// eachMessage calls f with each message of memberlist packet b. It stops at a malformed
// message.
func eachMessage(b []byte, f func(message []byte)) {
	if len(b) > 5 && b[0] == crcMessage {
		b = b[5:]
	}
	if b[0] != compoundMessage {
		f(b)
		return
	}
	if len(b) < 2 || len(b) < 2+2*int(b[1]) {
		return
	}
	for lengths, rest := b[2:2+2*int(b[1])], b[2+2*int(b[1]):]; len(lengths) > 0; lengths = lengths[2:] {
		n := int(binary.BigEndian.Uint16(lengths))
		if n == 0 || n > len(rest) {
			return
		}
		f(rest[:n])
		rest = rest[n:]
	}
}
