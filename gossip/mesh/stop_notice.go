package mesh

import (
	"encoding/binary"

	"github.com/meshkv/meshkv/internal/model/protocol"
)

// A process that stops cleanly remains a member, so SWIM would notice only after seconds. The
// process therefore ends each link with a stop notice. Its peers list it as suspect at once, and
// leave the verdict that it has failed to SWIM, so that a quick restart hides none of its keys.

// appendProcess appends the payload that names one process of a node.
func appendProcess(b []byte, name string, inc uint64) []byte {
	return append(binary.BigEndian.AppendUint64(b, inc), name...)
}

// parseProcess is the inverse of appendProcess. The payload must be longer than 8 bytes.
func parseProcess(b []byte) (name string, inc uint64) {
	return string(b[8:]), binary.BigEndian.Uint64(b)
}

// prepareStopNotices makes [Link.Finish] send this process's stop notice. m.mu must be held.
func (m *Mesh) prepareStopNotices() {
	notice := appendProcess(nil, m.me.Name, m.me.Inc)
	for _, l := range m.byName {
		if l.Peer.Level >= protocol.StopNotices {
			l.stopNotice.Store(&notice)
		}
	}
}

// handleStopNotice applies a notice from the peer named from. In a large cluster, most members
// have no link to the process, so each node passes a new notice on. m.mu must be held.
func (m *Mesh) handleStopNotice(notice []byte, from string) {
	name, inc := parseProcess(notice)
	if !m.roster.noteStop(name, inc) {
		return
	}
	m.poke()
	if local := m.local(); !local.Large || local.ShedsLoad() {
		return
	}
	for peer, l := range m.byName {
		if peer != from && peer != name && l.Peer.Level >= protocol.StopNotices {
			l.enqueue(frameStopped, notice)
		}
	}
}

// noteStop records that the named member's current process has stopped, and reports whether
// that is new.
func (r *roster) noteStop(name string, inc uint64) bool {
	rec := r.records[name]
	if rec == nil || inc != rec.inc() || inc == rec.stopped {
		return false
	}
	rec.stopped = inc
	r.queueEvent(rec)
	return true
}
