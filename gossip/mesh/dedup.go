package mesh

import (
	"encoding/binary"
	"hash/crc32"
	"hash/maphash"
	"slices"
	"sync"
	"time"
)

const (
	dedupWindow     = time.Second // duplicates are dropped for at least this long, and at most twice as long
	maxDedupEntries = 4096        // maximum number of updates remembered per dedupWindow
)

// A dedupFilter drops membership updates that were already received recently. Every
// member retransmits each update about a dozen times, and a duplicate costs memberlist
// as much as the original. A duplicate is let through again after dedupWindow, because
// memberlist may have dropped or rejected the first copy. A dedupFilter is safe for
// concurrent use.
type dedupFilter struct {
	seed maphash.Seed

	mu                sync.Mutex // protects the fields below
	rotated           time.Time  // when current last became previous
	current, previous map[uint64]struct{}
}

func newDedupFilter() *dedupFilter { return &dedupFilter{seed: maphash.MakeSeed()} }

// checkAndAdd reports whether message was received recently, and remembers it if not.
func (s *dedupFilter) checkAndAdd(message []byte, now time.Time) bool {
	sum := maphash.Bytes(s.seed, message)
	s.mu.Lock()
	defer s.mu.Unlock()
	if age := now.Sub(s.rotated); age >= dedupWindow {
		if s.previous = s.current; age >= 2*dedupWindow {
			s.previous = nil
		}
		s.current, s.rotated = make(map[uint64]struct{}), now
	}
	_, inCurrent := s.current[sum]
	_, inPrevious := s.previous[sum]
	if inCurrent || inPrevious {
		return true
	}
	if len(s.current) < maxDedupEntries {
		s.current[sum] = struct{}{}
	}
	return false
}

// filter returns memberlist packet b without the updates that were received recently,
// or nil if nothing remains. It does not retain b.
func (s *dedupFilter) filter(b []byte, now time.Time) []byte {
	inner := b
	if len(b) > 5 && b[0] == crcMessage {
		inner = b[5:]
	}
	if isUpdate(inner[0]) {
		if s.checkAndAdd(inner, now) {
			return nil
		}
		return b
	}
	if inner[0] != compoundMessage || len(inner) < 2 || len(inner) < 2+2*int(inner[1]) {
		return b
	}
	lengths, rest := inner[2:2+2*int(inner[1])], inner[2+2*int(inner[1]):]
	var heads, parts []byte // lengths and bodies of the messages that are kept; nil until a message is dropped
	for i := 0; i < len(lengths); i += 2 {
		n := int(binary.BigEndian.Uint16(lengths[i:]))
		if n == 0 || n > len(rest) {
			return b // malformed: let memberlist report it
		}
		part := rest[:n]
		switch duplicate := isUpdate(part[0]) && s.checkAndAdd(part, now); {
		case duplicate && heads == nil:
			heads = append(make([]byte, 0, len(lengths)), lengths[:i]...)
			parts = slices.Clone(inner[2+len(lengths) : len(inner)-len(rest)])
		case !duplicate && heads != nil:
			heads, parts = append(heads, lengths[i:i+2]...), append(parts, part...)
		}
		rest = rest[n:]
	}
	switch {
	case heads == nil, len(b) > len(inner) && crc32.ChecksumIEEE(inner) != binary.BigEndian.Uint32(b[1:]):
		return b
	case len(heads) == 0:
		return nil
	}
	return slices.Concat([]byte{compoundMessage, byte(len(heads) / 2)}, heads, parts)
}

// isUpdate reports whether a memberlist message type is one that members rebroadcast.
func isUpdate(kind byte) bool {
	return kind == suspectMessageType || kind == aliveMessageType || kind == deadMessageType || kind == userMessageType
}
