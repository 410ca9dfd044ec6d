package nowait

import (
	"bytes"
	"io"
	"net"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/tcptest"
)

// If the peer does not read, a Writer makes a partial write, then writes nothing, and
// never blocks. Every byte reported as written arrives.
func TestWriteDoesNotWait(t *testing.T) {
	if !supported {
		t.Skip("non-blocking writes are not supported on this platform")
	}
	a, b := tcptest.Pair(t)
	w := NewWriter(a)
	chunk := bytes.Repeat([]byte("x"), 1<<20)
	var written int64
	for n := 1; n > 0; written += int64(n) {
		n = w.Write(chunk)
	}
	a.Close()
	if n := w.Write(chunk); n != 0 {
		t.Errorf("%d bytes were written to a closed connection", n)
	}
	if n, err := io.Copy(io.Discard, b); n != written || err != nil {
		t.Errorf("got %d bytes, %v; want %d", n, err, written)
	}
}

func TestWriteAfterDeadline(t *testing.T) {
	a, _ := tcptest.Pair(t)
	w := NewWriter(a)
	a.SetWriteDeadline(time.Unix(1, 0))
	if n := w.Write([]byte("x")); n != 0 {
		t.Errorf("%d bytes were written after the deadline", n)
	}
}

// NewWriter does not bypass an unknown wrapper, which might transform the bytes.
func TestNoDescriptor(t *testing.T) {
	a, _ := tcptest.Pair(t)
	w := NewWriter(struct{ net.Conn }{a})
	if n := w.Write([]byte("x")); w != nil || n != 0 {
		t.Errorf("got a writer, or %d bytes written", n)
	}
}
