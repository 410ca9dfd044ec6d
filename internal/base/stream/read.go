package stream

import (
	"bufio"
	"hash/crc32"
	"io"
)

// firstRead is the most that Body allocates before any data has arrived.
const firstRead = 64 << 10

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Checksum updates the CRC-32C sum, which starts at 0, with b. Frames need their own
// checksum because TCP's misses one in 65,536 corruptions.
func Checksum(sum uint32, b []byte) uint32 { return crc32.Update(sum, castagnoli, b) }

// Head returns the first n bytes of the next frame without consuming them. It returns
// io.EOF only if the stream ended cleanly between frames.
func Head(r *bufio.Reader, n int) ([]byte, error) {
	head, err := r.Peek(n)
	if err == io.EOF && len(head) > 0 {
		err = io.ErrUnexpectedEOF
	}
	return head, err
}

// Body reads n bytes, reusing buf if it is large enough. The buffer doubles as data
// arrives, so a bogus length cannot force a large allocation. Body returns
// io.ErrUnexpectedEOF if the stream ends early.
func Body(r io.Reader, buf []byte, n int) ([]byte, error) {
	buf = buf[:0]
	for len(buf) < n {
		step := min(n-len(buf), cap(buf)-len(buf))
		if step == 0 {
			step = min(n-len(buf), max(firstRead, len(buf)))
			buf = append(make([]byte, 0, len(buf)+step), buf...)
		}
		at := len(buf)
		buf = buf[:at+step]
		if _, err := io.ReadFull(r, buf[at:]); err != nil {
			return nil, NoEOF(err)
		}
	}
	return buf, nil
}

// NoEOF converts io.EOF to io.ErrUnexpectedEOF. Use it for reads in the middle of a
// frame.
func NoEOF(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}
