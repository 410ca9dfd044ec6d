package peers

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/system"
)

// ErrMalformed is returned for a frame that cannot be parsed. The link is then closed.
var ErrMalformed = errors.New("malformed_frame")

// The kinds of control frames.
const (
	kindInterest = 1

	// Frames with a kind in this range are passed to the link's Exchange, which
	// replicates security data.
	firstExchangeKind = 2
	lastExchangeKind  = 4
)

const (
	// interestAll is the flag for holdings.Interest.All.
	interestAll = 1
	// maxInterest bounds the length of each list in an interest frame, in which a node
	// announces the keyspaces that it replicates. The bound is twice the keyspace
	// limit, because the frame may also list keyspaces that the node has left.
	maxInterest = 2 * system.MaxKeyspaces
)

// appendInterest appends the control frame that announces i. Its payload is
//
//	[flags u8]
//	[count] ([keyspace ID] [epoch])...   Held
//	[count] ([name])...                  Without
//	[count] ([name])...                  Named
//
// Counts and epochs are uvarints. Strings are [length u8] [bytes].
func appendInterest(b []byte, i holdings.Interest) []byte {
	b = append(b, 0, kindInterest)
	var flags byte
	if i.All {
		flags |= interestAll
	}
	b = append(b, flags)
	ids := i.IDs()
	b = binary.AppendUvarint(b, uint64(len(ids)))
	for _, id := range ids {
		b = appendName(b, id.String())
		b = binary.AppendUvarint(b, i.Held[id])
	}
	b = appendNames(b, i.Without)
	return appendNames(b, i.Named)
}

func appendNames(b []byte, names []string) []byte {
	b = binary.AppendUvarint(b, uint64(len(names)))
	for _, name := range names {
		b = appendName(b, name)
	}
	return b
}

func appendName(b []byte, name string) []byte { return append(append(b, byte(len(name))), name...) }

// parseInterest parses the payload of an interest frame. It ignores trailing bytes, so
// that later versions can add fields.
func parseInterest(b []byte) (i holdings.Interest, err error) {
	if len(b) == 0 {
		return i, fmt.Errorf("%w: the peer's keyspace announcement is empty", ErrMalformed)
	}
	i.All = b[0]&interestAll != 0
	b = b[1:]
	count, b, err := takeCount(b)
	if err != nil {
		return i, err
	}
	i.Held = make(map[holdings.ID]uint64)
	for range count {
		var name string
		if name, b, err = takeName(b); err != nil {
			return i, err
		}
		id, err := system.ParseID(name)
		if err != nil {
			return i, fmt.Errorf("%w: %w", ErrMalformed, err)
		}
		epoch, n := binary.Uvarint(b)
		if n <= 0 {
			return i, fmt.Errorf("%w: the peer's keyspace announcement is truncated", ErrMalformed)
		}
		b = b[n:]
		i.Held[id] = epoch
	}
	if i.Without, b, err = takeNames(b); err != nil {
		return i, err
	}
	i.Named, _, err = takeNames(b)
	return i, err
}

func takeNames(b []byte) (names []string, rest []byte, err error) {
	count, b, err := takeCount(b)
	if err != nil {
		return nil, nil, err
	}
	for range count {
		var name string
		if name, b, err = takeName(b); err != nil {
			return nil, nil, err
		}
		if err := client.CheckKeyspaceName(name); err != nil {
			return nil, nil, fmt.Errorf("%w: %w", ErrMalformed, err)
		}
		names = append(names, name)
	}
	return names, b, nil
}

func takeCount(b []byte) (count uint64, rest []byte, err error) {
	count, n := binary.Uvarint(b)
	if n <= 0 || count > maxInterest {
		return 0, nil, fmt.Errorf("%w: the peer's keyspace announcement has an invalid list length", ErrMalformed)
	}
	return count, b[n:], nil
}

func takeName(b []byte) (name string, rest []byte, err error) {
	if len(b) == 0 || len(b) < 1+int(b[0]) {
		return "", nil, fmt.Errorf("%w: the peer sent a truncated keyspace name", ErrMalformed)
	}
	end := 1 + int(b[0])
	return string(b[1:end]), b[end:], nil
}
