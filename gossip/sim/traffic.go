package sim

import "github.com/meshkv/meshkv/crdt"

// kinds maps the gossip protocol's message kinds to their names.
var kinds = [...]string{
	"other", "hello", "op", "ihave", "graft", "summary", "session", "busy", "abort", "prune", "choke", "behind", "beacon",
}

// Message kinds under which the traffic of the other modeled protocols is reported too.
const (
	kindOp    = 2
	kindRound = 6
)

// KindName returns the name of a message kind.
func KindName(kind int) string { return kinds[kind] }

// Traffic counts the messages and bytes sent, indexed by message kind.
type Traffic struct{ Messages, Bytes [len(kinds)]int64 }

// count adds the messages in frame to t.
func (t *Traffic) count(frame []byte) {
	d := crdt.NewDecoder()
	d.Reset(frame)
	for d.Len() > 0 {
		before := d.Len()
		fields, err := d.ArrayLen(1 << 10)
		if err != nil || fields == 0 {
			return
		}
		kind, err := d.Uint()
		if err != nil || d.Skip(fields-1) != nil {
			return
		}
		if kind >= uint64(len(kinds)) {
			kind = 0
		}
		t.Messages[kind]++
		t.Bytes[kind] += int64(before - d.Len())
	}
}

// Total returns the bytes sent, summed over all message kinds.
func (t *Traffic) Total() (bytes int64) {
	for _, b := range t.Bytes {
		bytes += b
	}
	return bytes
}

// Minus returns the traffic since the earlier reading.
func (t Traffic) Minus(earlier Traffic) Traffic {
	for i := range t.Bytes {
		t.Messages[i] -= earlier.Messages[i]
		t.Bytes[i] -= earlier.Bytes[i]
	}
	return t
}

// Traffic returns the traffic sent so far.
func (f *Fleet) Traffic() Traffic { return f.traffic }
