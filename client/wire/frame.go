package wire

import (
	"bufio"
	"encoding/binary"
	"fmt"

	"github.com/meshkv/meshkv/internal/base/stream"
)

const lengthBytes = 4

// HeaderBytes is the size of a frame header: the payload length, and a checksum of the
// length and payload.
const HeaderBytes = lengthBytes + 4

// ReadFrame reads one frame and returns its payload, reusing buf if it is large enough.
// It rejects a length above limit before allocating, and otherwise allocates only as
// bytes arrive. It returns io.EOF if the stream ends between frames, and ErrFrame if
// the length or checksum is wrong.
func ReadFrame(r *bufio.Reader, buf []byte, limit int) ([]byte, error) {
	head, err := stream.Head(r, lengthBytes)
	if err != nil {
		return nil, err
	}
	size, ok := decodeLength(binary.BigEndian.Uint32(head))
	if !ok {
		return nil, fmt.Errorf("%w: the length field is corrupt", ErrFrame)
	}
	if size == 0 || uint64(size) > uint64(limit) {
		return nil, fmt.Errorf("%w: invalid payload length %d, the limit is %d bytes", ErrFrame, size, limit)
	}
	if head, err = r.Peek(HeaderBytes); err != nil {
		return nil, stream.NoEOF(err)
	}
	sum, want := stream.Checksum(0, head[:lengthBytes]), binary.BigEndian.Uint32(head[lengthBytes:])
	r.Discard(HeaderBytes) // cannot fail: these bytes were peeked
	if buf, err = stream.Body(r, buf, int(size)); err != nil {
		return nil, err
	}
	if stream.Checksum(sum, buf) != want {
		return nil, fmt.Errorf("%w: checksum mismatch", ErrFrame)
	}
	return buf, nil
}

// encodeLength adds a check byte to the 3-byte length n. Without it, a corrupted length
// could make the reader swallow the following frames and block waiting for more.
func encodeLength(n uint32) uint32 { return n | uint32(^byte(n)^byte(n>>8)^byte(n>>16))<<24 }

func decodeLength(sealed uint32) (n uint32, ok bool) {
	n = sealed & (1<<24 - 1)
	return n, encodeLength(n) == sealed
}

// OpenFrame appends space for a frame header to b, and returns the frame's offset.
// Append the payload next, and then call SealFrame.
func OpenFrame(b []byte) ([]byte, int) { return append(b, make([]byte, HeaderBytes)...), len(b) }

// SealFrame fills in the header of the frame that occupies b[at:].
func SealFrame(b []byte, at int) []byte {
	length, payload := b[at:at+lengthBytes], b[at+HeaderBytes:]
	binary.BigEndian.PutUint32(length, encodeLength(uint32(len(payload))))
	binary.BigEndian.PutUint32(b[at+lengthBytes:], stream.Checksum(stream.Checksum(0, length), payload))
	return b
}
