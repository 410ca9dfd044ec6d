package nowait

import (
	"bytes"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/tcptest"
	"github.com/meshkv/meshkv/trust"
)

// handshake establishes TLS over a and b. It reads the first byte from b beforehand, as
// a listener does to detect the protocol.
func handshake(t testing.TB, a, b net.Conn) (client, server *TLS) {
	t.Helper()
	authority, err := trust.NewAuthority(1, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	node, err := authority.Node("a", trust.Terms{Kind: trust.Member}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	trusted := trust.NewStore(authority.Certificate()).Authorities()
	client = Client(a, node.Dial(trusted, time.Now, trust.Protocol))
	done := make(chan error, 1)
	go func() { done <- client.Handshake() }()
	first := make([]byte, 1)
	if _, err := io.ReadFull(b, first); err != nil {
		t.Fatal(err)
	}
	server = Server(b, first, node.Accept(trusted, time.Now))
	if err := errors.Join(server.Handshake(), <-done); err != nil {
		t.Fatal(err)
	}
	return client, server
}

// wrapped is a connection wrapper like those in other packages.
type wrapped struct{ net.Conn }

func (c wrapped) NoWait() *Writer { return NewWriter(c.Conn) }

// If the peer does not read, a Writer accepts bytes until the buffer is full and never
// blocks. Every byte reported as written arrives, followed by EOF, even if the
// connection is closed immediately.
func TestWriteTLSDoesNotWait(t *testing.T) {
	if !supported {
		t.Skip("non-blocking writes are not supported on this platform")
	}
	for name, end := range map[string]func(*TLS) error{
		"close": (*TLS).Close,
		"CloseWrite": func(c *TLS) error {
			t.Cleanup(func() { c.Close() })
			return c.CloseWrite()
		},
	} {
		t.Run(name, func(t *testing.T) {
			a, b := tcptest.Pair(t)
			client, server := handshake(t, a, b)
			w := NewWriter(wrapped{client})
			chunk := make([]byte, maxRecordSize+1)
			var sent []byte
			for n := 1; n > 0; {
				for i := range chunk {
					chunk[i] = byte(len(sent) >> 10)
				}
				n = w.Write(chunk)
				sent = append(sent, chunk[:n]...)
			}
			got := make(chan []byte)
			go func() {
				b, err := io.ReadAll(server)
				if err != nil {
					t.Error(err)
				}
				got <- b
			}()
			if err := end(client); err != nil && name != "close" {
				t.Error(err)
			}
			if b := <-got; !bytes.Equal(b, sent) {
				t.Errorf("got %d bytes, want %d", len(b), len(sent))
			}
		})
	}
}

// A blocking write continues the stream where a Writer stopped.
func TestMixedBlockingAndNonBlockingWrites(t *testing.T) {
	a, b := tcptest.Pair(t)
	client, server := handshake(t, a, b)
	w := NewWriter(client)
	var sent []byte
	go func() {
		defer client.Close()
		for i := range 3000 {
			frame := bytes.Repeat([]byte{byte(i)}, i)
			n := w.Write(frame)
			if _, err := client.Write(frame[n:]); err != nil {
				t.Error(err)
				return
			}
		}
	}()
	for i := range 3000 {
		sent = append(sent, bytes.Repeat([]byte{byte(i)}, i)...)
	}
	if got, err := io.ReadAll(server); err != nil || !bytes.Equal(got, sent) {
		t.Errorf("got %d bytes, %v, want %d", len(got), err, len(sent))
	}
}

// A deadlineRecorder records the last write deadline set on a connection.
type deadlineRecorder struct {
	net.Conn
	last atomic.Pointer[time.Time]
}

func (c *deadlineRecorder) NoWait() *Writer { return NewWriter(c.Conn) }

func (c *deadlineRecorder) SetWriteDeadline(t time.Time) error {
	c.last.Store(&t)
	return c.Conn.SetWriteDeadline(t)
}

// A write deadline that was set before or during a background write is restored
// afterwards.
func TestWriteDeadlineSurvivesBackgroundWrite(t *testing.T) {
	if !supported {
		t.Skip("non-blocking writes are not supported on this platform")
	}
	for _, meanwhile := range []bool{false, true} {
		a, b := tcptest.Pair(t)
		conn := &deadlineRecorder{Conn: a}
		client, server := handshake(t, conn, b)
		want := time.Now().Add(time.Hour)
		set := func() {
			if err := client.SetWriteDeadline(want); err != nil {
				t.Fatal(err)
			}
		}
		if !meanwhile {
			set()
		}
		w, chunk := NewWriter(client), make([]byte, maxRecordSize)
		for w.Write(chunk) > 0 {
			continue // until a background write is blocked
		}
		if meanwhile {
			set()
		}
		go io.Copy(io.Discard, server)
		if _, err := client.Write([]byte{1}); err != nil { // waits for the background write
			t.Fatal(err)
		}
		if got := conn.last.Load(); !got.Equal(want) {
			t.Errorf("set during the background write: %v; the deadline is %v, want %v", meanwhile, got, want)
		}
	}
}

// BenchmarkRoundTrip measures a 100-byte request and response, both sent with a Writer.
func BenchmarkRoundTrip(b *testing.B) {
	for name, encrypted := range map[string]bool{"plain": false, "tls": true} {
		b.Run(name, func(b *testing.B) {
			near, far := tcptest.Pair(b)
			if encrypted {
				near, far = handshake(b, near, far)
			}
			go func() {
				w, frame := NewWriter(far), make([]byte, 100)
				for {
					if _, err := io.ReadFull(far, frame); err != nil {
						return
					}
					w.Write(frame)
				}
			}()
			w, frame := NewWriter(near), make([]byte, 100)
			for b.Loop() {
				w.Write(frame)
				if _, err := io.ReadFull(near, frame); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// Close does not wait for a peer that is not reading. crypto/tls alone would wait for 5
// seconds.
func TestCloseTLSDoesNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := net.Pipe()
		client, _ := handshake(t, a, b)
		start := time.Now()
		client.Close()
		if took := time.Since(start); took > closeNotifyTimeout {
			t.Errorf("Close took %v", took)
		}
	})
}
