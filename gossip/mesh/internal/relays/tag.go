package relays

import (
	"slices"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"
)

const (
	// natMark is an element of the tag that tells peers that the node is behind NAT, so that
	// they do not warn about failing to dial it.
	natMark = "-"
	// partialMark precedes the relays of a partially connected node. Versions without
	// gateways ignore it as a malformed element.
	partialMark = "+."
)

// ID returns the short ID that stands for a member name in serf tags and packets, where space
// is limited.
func ID(name string) uint64 { return xxhash.Sum64String(name) }

// A Tag is the content of the serf tag in which a member publishes its relays.
type Tag struct {
	Relays      []uint64 // the IDs of at most Max members
	NATExpected bool     // it is normal that the member cannot be dialed
	Partial     bool     // the member is partially connected
}

// String returns the value of the serf tag, which is empty for the zero Tag.
func (t Tag) String() string {
	var parts []string
	if t.NATExpected {
		parts = append(parts, natMark)
	}
	if len(t.Relays) > 0 {
		parts = append(parts, JoinIDs(t.Relays))
	}
	if t.Partial {
		return partialMark + strings.Join(parts, ".")
	}
	return strings.Join(parts, ".")
}

// ParseTag decodes the output of [Tag.String], ignoring malformed elements.
func ParseTag(s string) Tag {
	return Tag{
		Relays:      ParseIDs(s, Max),
		NATExpected: slices.Contains(strings.Split(s, "."), natMark),
		Partial:     strings.HasPrefix(s, partialMark),
	}
}

// JoinIDs encodes IDs in base 36, separated by dots.
func JoinIDs(ids []uint64) string {
	parts := make([]string, len(ids))
	for i, id := range ids {
		parts[i] = strconv.FormatUint(id, 36)
	}
	return strings.Join(parts, ".")
}

// ParseIDs returns the first limit elements of the output of [JoinIDs] that are well formed.
func ParseIDs(s string, limit int) (ids []uint64) {
	for part := range strings.SplitSeq(s, ".") {
		if id, err := strconv.ParseUint(part, 36, 64); err == nil && len(ids) < limit {
			ids = append(ids, id)
		}
	}
	return ids
}
