package heartbeat

import (
	"encoding/binary"
	"errors"

	"github.com/meshkv/meshkv/internal/base/binread"
)

// A Beat is a heartbeat: it announces the leader of a group in a term.
type Beat struct {
	Term   uint64
	Leader string // the leader's Raft server ID
	Addr   string // the leader's Raft address
}

// An Answer is a follower's response to a Beat.
type Answer struct {
	OK     bool   // the follower accepts the sender as leader
	Term   uint64 // the follower's current term
	Last   uint64 // index of the follower's last log entry
	Commit uint64 // the follower's commit index
}

// ErrMalformed means that a message violates the protocol. Match it with errors.Is.
var ErrMalformed = errors.New("malformed heartbeat message")

const (
	version = 1
	// maxBeats is the maximum number of heartbeats in one message. Larger batches are
	// split.
	maxBeats = 1024
	// maxText is the maximum length of a name or address, in bytes.
	maxText = 1024
)

// Status bytes of an encoded answer.
const (
	unanswered = iota
	refused
	accepted
)

// A groupBeat is a Beat with the name of its group.
type groupBeat struct {
	group string
	Beat
}

func appendText(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// appendBeats appends a message that carries beats, of which there may be at most
// maxBeats.
func appendBeats(b []byte, beats []groupBeat) []byte {
	b = binary.AppendUvarint(append(b, version), uint64(len(beats)))
	var last Beat
	for _, a := range beats {
		b = appendText(b, a.group)
		b = binary.AppendUvarint(b, a.Term)
		b = appendRepeated(b, a.Leader, last.Leader)
		b = appendRepeated(b, a.Addr, last.Addr)
		last = a.Beat
	}
	return b
}

func appendRepeated(b []byte, s, last string) []byte {
	if s == last {
		return append(b, 0)
	}
	return append(binary.AppendUvarint(b, uint64(len(s))+1), s...)
}

// A decoder reads the fields of a message.
type decoder struct{ binread.Reader }

func (d *decoder) text(n uint64) string {
	if n > maxText {
		d.Fail()
	}
	return string(d.Bytes(n))
}

func (d *decoder) repeated(last string) string {
	n := d.Uvarint()
	if n == 0 {
		return last
	}
	return d.text(n - 1)
}

func decodeBeats(b []byte) ([]groupBeat, error) {
	d := decoder{binread.New(b)}
	if d.Fixed(1) != version {
		return nil, ErrMalformed
	}
	n := d.Uvarint()
	if d.Failed() || n > maxBeats || n > uint64(d.Len()) {
		return nil, ErrMalformed
	}
	beats := make([]groupBeat, 0, n)
	var last Beat
	for range n {
		var a groupBeat
		a.group = d.text(d.Uvarint())
		a.Term = d.Uvarint()
		a.Leader = d.repeated(last.Leader)
		a.Addr = d.repeated(last.Addr)
		if d.Failed() {
			return nil, ErrMalformed
		}
		beats = append(beats, a)
		last = a.Beat
	}
	if d.Len() != 0 {
		return nil, ErrMalformed
	}
	return beats, nil
}

// appendAnswer appends a if ok is true, and the unanswered marker otherwise.
func appendAnswer(b []byte, a Answer, ok bool) []byte {
	if !ok {
		return append(b, unanswered)
	}
	kind := byte(refused)
	if a.OK {
		kind = accepted
	}
	b = binary.AppendUvarint(append(b, kind), a.Term)
	b = binary.AppendUvarint(b, a.Last)
	return binary.AppendUvarint(b, a.Commit)
}

// decodeAnswers decodes the answers to n heartbeats. An unanswered heartbeat has a nil
// entry.
func decodeAnswers(b []byte, n int) ([]*Answer, error) {
	d := decoder{binread.New(b)}
	if d.Fixed(1) != version {
		return nil, ErrMalformed
	}
	answers := make([]*Answer, n)
	for i := range answers {
		kind := d.Fixed(1)
		if kind == unanswered {
			continue
		}
		answers[i] = &Answer{OK: kind == accepted, Term: d.Uvarint(), Last: d.Uvarint(), Commit: d.Uvarint()}
		if kind > accepted {
			d.Fail()
		}
	}
	if d.Failed() || d.Len() != 0 {
		return nil, ErrMalformed
	}
	return answers, nil
}
