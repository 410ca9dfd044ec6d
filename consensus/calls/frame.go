package calls

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"time"

	"github.com/meshkv/meshkv/internal/base/stream"
)

type frameType uint8

const (
	frameVoid frameType = iota
	frameRequest
	frameCancel
	frameAnswer
	frameRefusal
	frameFailure
	frameOverload
	framePing
	framePong
)

const (
	lengthBytes = 4
	sumBytes    = 4
	// headBytes is the size of the type and call number, which follow the length in
	// every frame.
	headBytes = 1 + 8
	// requestBytes is the size of a request's fixed fields, without its group name and
	// body.
	requestBytes = headBytes + 8 + 1 + 1
	maxFrame     = requestBytes + MaxGroup + MaxBody
	// maxTimeout is the longest valid request timeout in microseconds; a longer one
	// would overflow time.Duration.
	maxTimeout = math.MaxInt64 / int64(time.Microsecond)
	// readBuffer is the size of the read buffer. Larger frames are allocated
	// separately.
	readBuffer = 64 << 10
)

// A frame is a decoded protocol frame. group and body alias the decoded buffer. In a
// refusal or failure frame, body is the error text.
type frame struct {
	kind     frameType
	call     uint64
	timeout  time.Duration // of a request; 0 means no timeout
	callKind Kind
	code     uint8
	group    []byte
	body     []byte
}

// decode parses the bytes between a frame's length and its checksum. It returns
// ErrMalformed if they are invalid.
func decode(b []byte) (f frame, err error) {
	if len(b) < headBytes {
		return frame{}, ErrMalformed
	}
	f.kind, f.call = frameType(b[0]), binary.BigEndian.Uint64(b[1:])
	rest := b[headBytes:]
	switch f.kind {
	case frameRequest:
		if len(b) < requestBytes || len(b) < requestBytes+int(b[requestBytes-1]) {
			return frame{}, ErrMalformed
		}
		us := binary.BigEndian.Uint64(rest)
		if us > uint64(maxTimeout) {
			return frame{}, ErrMalformed
		}
		f.timeout, f.callKind = time.Duration(us)*time.Microsecond, Kind(rest[8])
		end := requestBytes + int(b[requestBytes-1])
		f.group, f.body = b[requestBytes:end], b[end:]
	case frameRefusal:
		if len(rest) == 0 || len(rest) > 1+MaxDetail {
			return frame{}, ErrMalformed
		}
		f.code, f.body = rest[0], rest[1:]
	case frameVoid: // the payload of a canceled request is ignored
	case frameAnswer:
		f.body = rest
	case frameFailure:
		if f.body = rest; len(rest) > MaxDetail {
			return frame{}, ErrMalformed
		}
	case frameCancel, frameOverload, framePing, framePong:
		if len(rest) > 0 {
			return frame{}, ErrMalformed
		}
	default:
		return frame{}, ErrMalformed
	}
	if len(f.body) > MaxBody || (f.call == 0) != (f.kind == framePing || f.kind == framePong) {
		return frame{}, ErrMalformed
	}
	return f, nil
}

// appendChecksum completes the frame that starts at b[at] by appending its checksum.
func appendChecksum(b []byte, at int) []byte {
	return binary.BigEndian.AppendUint32(b, stream.Checksum(0, b[at:]))
}

// markVoid turns the frame at the start of b into a void frame, in place, so that the
// receiver ignores it.
func markVoid(b []byte) {
	b[lengthBytes] = byte(frameVoid)
	end := lengthBytes + int(binary.BigEndian.Uint32(b))
	appendChecksum(b[:end], 0)
}

// appendFrame appends a frame whose payload is head followed by body.
func appendFrame[T string | []byte](b []byte, t frameType, call uint64, head []byte, body T) []byte {
	at := len(b)
	b = binary.BigEndian.AppendUint32(b, uint32(headBytes+len(head)+len(body)))
	b = binary.BigEndian.AppendUint64(append(b, byte(t)), call)
	return appendChecksum(append(append(b, head...), body...), at)
}

// appendRequest appends a request frame. The caller has checked the lengths of group
// and body.
func appendRequest(b []byte, call uint64, timeout time.Duration, group string, kind Kind, body []byte) []byte {
	us := uint64(0)
	if timeout > 0 {
		us = max(1, uint64(timeout/time.Microsecond))
	}
	head := binary.BigEndian.AppendUint64(make([]byte, 0, requestBytes+MaxGroup), us)
	head = append(append(head, byte(kind), byte(len(group))), group...)
	return appendFrame(b, frameRequest, call, head, body)
}

// appendError appends a refusal or failure frame for a handler's error.
func appendError(b []byte, call uint64, err error) []byte {
	if r, ok := errors.AsType[*Refusal](err); ok {
		return appendFrame(b, frameRefusal, call, []byte{r.Code}, r.Detail[:min(len(r.Detail), MaxDetail)])
	}
	text := err.Error()
	return appendFrame(b, frameFailure, call, nil, text[:min(len(text), MaxDetail)])
}

// A frameReader splits a byte stream into frames.
type frameReader struct {
	in   *bufio.Reader
	used int // size of the previous frame, which is still in the read buffer
}

func newFrameReader(in io.Reader) *frameReader {
	return &frameReader{in: bufio.NewReaderSize(in, readBuffer)}
}

// next returns the next frame. If owned is true, the caller may retain the frame's
// bytes; otherwise they are valid until the next call. A large frame's buffer grows as
// data arrives, so a bogus length does not cause a large allocation.
//
// The error is io.EOF if the stream ended between frames, another read error, or one
// that matches ErrMalformed.
func (r *frameReader) next() (f frame, owned bool, err error) {
	// Discarding bytes that were already peeked cannot fail.
	_, _ = r.in.Discard(r.used)
	r.used = 0
	head, err := stream.Head(r.in, lengthBytes)
	if err != nil {
		return frame{}, false, err
	}
	size := binary.BigEndian.Uint32(head)
	if size < headBytes || size > maxFrame {
		return frame{}, false, fmt.Errorf("%w: the peer sent an RPC message whose frame length %d is out of range", ErrMalformed, size)
	}
	sum := stream.Checksum(0, head)
	n := int(size) + sumBytes
	var b []byte
	if lengthBytes+n <= readBuffer {
		if b, err = r.in.Peek(lengthBytes + n); err == nil {
			b, r.used = b[lengthBytes:], lengthBytes+n
		}
	} else {
		owned = true
		_, _ = r.in.Discard(lengthBytes)
		b, err = stream.Body(r.in, make([]byte, 0, min(n, 4*readBuffer)), n)
	}
	if err != nil {
		return frame{}, false, stream.NoEOF(err)
	}
	b, trailer := b[:size:size], b[size:]
	if stream.Checksum(sum, b) != binary.BigEndian.Uint32(trailer) {
		return frame{}, false, fmt.Errorf("%w: checksum", ErrMalformed)
	}
	f, err = decode(b)
	return f, owned, err
}
