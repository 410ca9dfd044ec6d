package streams_test

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/consensus/streams"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// start runs a Mux at addr, and returns it with a function that stops it.
func start(t *testing.T, n *testnet.Network, addr string) (m *streams.Mux, stop func()) {
	t.Helper()
	ln, err := n.Host(addr).Listen()
	if err != nil {
		t.Fatal(err)
	}
	m = streams.New(ln, n.Host(addr).Dial)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		if err := m.Run(ctx); err != nil {
			t.Error(err)
		}
	})
	return m, func() {
		cancel()
		running.Wait()
	}
}

func layer(t *testing.T, m *streams.Mux, name string) *streams.Layer {
	t.Helper()
	l, err := m.Layer(name)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// wantEOF fails the test unless the peer has closed conn.
func wantEOF(t *testing.T, conn net.Conn) {
	t.Helper()
	if err := conn.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("got %v, want EOF", err)
	}
	_ = conn.Close()
}

// Each stream reaches the layer that it names, and is closed with that layer.
func TestGroupsShareAListener(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := testnet.New(1)
		ma, stopA := start(t, n, "a")
		mb, stopB := start(t, n, "b")
		names := []string{"x", strings.Repeat("long", 63), "x0"}
		var closers []io.Closer
		for _, name := range names {
			la, lb := layer(t, ma, name), layer(t, mb, name)
			closers = append(closers, la, lb)
			out, err := la.Dial(t.Context(), name, "b")
			if err != nil {
				t.Fatal(err)
			}
			if _, err := out.Write([]byte(name)); err != nil {
				t.Fatal(err)
			}
			in, err := lb.Accept()
			if err != nil {
				t.Fatal(err)
			}
			got := make([]byte, len(name))
			if _, err := io.ReadFull(in, got); err != nil || string(got) != name {
				t.Errorf("got %q, %v, want %q", got, err, name)
			}
			if err := lb.Close(); err != nil { // also closes the accepted stream
				t.Fatal(err)
			}
			wantEOF(t, out)
			if _, err := lb.Accept(); !errors.Is(err, net.ErrClosed) {
				t.Errorf("got %v, want ErrClosed", err)
			}
		}
		for _, c := range append(closers, closers...) {
			if err := c.Close(); err != nil {
				t.Error(err)
			}
		}
		stopA()
		stopB()
	})
}

func TestNames(t *testing.T) {
	n := testnet.New(1)
	ln, err := n.Host("a").Listen()
	if err != nil {
		t.Fatal(err)
	}
	m := streams.New(ln, n.Host("a").Dial)
	l := layer(t, m, "x")
	_, errTwice := m.Layer("x")
	_, errNone := m.Layer("")
	_, errLong := m.Layer(strings.Repeat("n", 256))
	if !errors.Is(errTwice, streams.ErrTaken) || !errors.Is(errNone, streams.ErrName) || !errors.Is(errLong, streams.ErrName) {
		t.Errorf("got %v, %v and %v", errTwice, errNone, errLong)
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	layer(t, m, "x") // Close freed the name
}

// A stream whose header is missing, malformed or names an unknown group is closed and
// counted.
func TestRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := testnet.New(1)
		m, stop := start(t, n, "a")
		l := layer(t, m, "x")
		for i, header := range []string{"", "\x01", "\x01\x03xy", "\x02\x01x", "\x01\x00", "\x01\x01y", "GET / HTTP/1.1\r\n"} {
			conn, err := n.Host("c").Dial(context.Background(), "a")
			if err != nil {
				t.Fatal(err)
			}
			if _, err := conn.Write([]byte(header)); err != nil {
				t.Fatal(err)
			}
			wantEOF(t, conn) // at the latest after the header timeout
			if got := m.Refused.Load(); got != uint64(i)+1 {
				t.Errorf("%q: %d refused, want %d", header, got, i+1)
			}
		}
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
		stop()
	})
}

// The mux limits both the streams that wait for Accept and those that have not sent a
// header.
func TestBounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := testnet.New(1)
		m, stop := start(t, n, "a")
		l := layer(t, m, "x")
		dial := n.Host("c").Dial
		var conns []net.Conn
		for range 70 {
			conn, err := dial(context.Background(), "a")
			if err != nil {
				t.Fatal(err)
			}
			conns = append(conns, conn)
			synctest.Wait()
		}
		if got := m.Refused.Load(); got != 70-64 {
			t.Errorf("%d streams without a header were refused, want 6", got)
		}
		time.Sleep(6 * time.Second)
		if got := m.Refused.Load(); got != 70 {
			t.Errorf("%d streams were refused after the header timeout, want 70", got)
		}
		for range 70 {
			conn, err := dial(context.Background(), "a")
			if err == nil {
				_, err = conn.Write([]byte("\x01\x01x"))
			}
			if err != nil {
				t.Fatal(err)
			}
			conns = append(conns, conn)
			synctest.Wait()
		}
		if got := m.Refused.Load(); got != 70+6 {
			t.Errorf("%d were refused, want 76", got)
		}
		if err := l.Close(); err != nil { // also closes the queued streams
			t.Fatal(err)
		}
		for _, conn := range conns {
			wantEOF(t, conn)
		}
		stop()
	})
}

// Dial returns when its context expires or the layer is closed.
func TestDialTimeoutAndClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := testnet.New(1)
		m, stop := start(t, n, "a")
		_, stopB := start(t, n, "b")
		l := layer(t, m, "x")
		n.Cut("a", "b")
		begin := time.Now()
		soon, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := l.Dial(soon, "x", "b"); !errors.Is(err, context.DeadlineExceeded) || time.Since(begin) != time.Second {
			t.Errorf("got %v after %v, want the timeout", err, time.Since(begin))
		}
		var wg sync.WaitGroup
		wg.Go(func() {
			if _, err := l.Dial(t.Context(), "x", "b"); !errors.Is(err, context.Canceled) {
				t.Errorf("got %v after closing the layer, want context.Canceled", err)
			}
		})
		synctest.Wait()
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
		wg.Wait()
		if _, err := l.Dial(t.Context(), "x", "a"); err == nil {
			t.Error("dialed after Close")
		}
		stop()
		stopB()
	})
}
