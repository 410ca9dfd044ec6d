package api

import (
	"context"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// A loopback is the private network of one test, with a single host.
type loopback struct {
	*testnet.Host
	http *http.Client
}

// loopbacks maps each running test to its *loopback.
var loopbacks sync.Map

// loopbackOf returns the network of t, and creates it on first use. Call it inside
// the test's synctest bubble, and first from the test's own goroutine.
func loopbackOf(t testing.TB) *loopback {
	if l, ok := loopbacks.Load(t); ok {
		return l.(*loopback)
	}
	l := &loopback{Host: testnet.New(1).Host("node")}
	l.http = l.newHTTPClient(t)
	loopbacks.Store(t, l)
	t.Cleanup(func() {
		// A Shutdown that runs in the background, as after a leave request, polls for
		// idle connections at intervals of up to 500 ms. Let it return before the bubble ends.
		time.Sleep(time.Second)
		loopbacks.Delete(t)
	})
	return l
}

// newHTTPClient returns a client with its own connection pool.
func (l *loopback) newHTTPClient(t testing.TB) *http.Client {
	transport := &http.Transport{
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) { return l.DialTCP(ctx, addr) },
	}
	t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

// listen opens a free port on the network of t.
func listen(t testing.TB) net.Listener {
	t.Helper()
	ln, err := loopbackOf(t).ListenTCP(":0")
	if err != nil {
		t.Fatal(err)
	}
	return ln
}
