package api

import (
	"net/netip"
	"testing"

	"github.com/meshkv/meshkv/internal/base/connlimit"
	"github.com/meshkv/meshkv/internal/base/unread"
	"github.com/meshkv/meshkv/internal/testutil/reference"
)

func TestLimitsReference(t *testing.T) {
	o := Options{}.withDefaults()
	reference.Limit(t, "over HTTP %s of body", reference.Size(maxStrongBody))
	most := connlimit.For(1 << 20)
	reference.Limit(t, "connections to a node: %s", reference.Count(most.Clients))
	reference.Limit(t, "connections from other nodes: %s", reference.Count(most.Peers))
	reference.Limit(t, "connections to the admin socket: %s", reference.Count(most.Socket))
	reference.Limit(t, "DNS connections over TCP: %s", reference.Count(most.DNS))
	reference.Limit(t, "reserved for health probes: %s", reference.Count(probeSlots))
	reference.Limit(t, "without a valid credential: %s", reference.Duration(authTimeout))
	reference.Limit(t, "watches over all connections: %s", reference.Count(o.MaxWatches))
	reference.Limit(t, "on one native connection: %s", reference.Count(o.MaxInflight))
	reference.Limit(t, "requests in flight: %s", reference.Size(int64(o.MaxInflightBytes)))
	reference.Limit(t, "a quarter of `max-memory`, or %s", reference.Size(unread.DefaultLimit))
	reference.Limit(t, "silence of a native connection: %s", reference.Duration(o.IdleTimeout))
	reference.Limit(t, "without a request: %s", reference.Duration(o.KeepAlive))
	reference.Limit(t, "does not read: %s", reference.Duration(o.WriteTimeout))
}

// One address gets half of the connections and one port three quarters. With few files, an
// address still gets the 4,096 of earlier releases, or nearly all files.
func TestConnectionShares(t *testing.T) {
	for _, c := range []struct {
		files, address, port int
	}{{1 << 20, 8192, 12288}, {16384, 4096, 6144}, {8192, 4096, 4352}, {4096, 3600, 3720}, {1024, 900, 930}} {
		s := New(nil, Options{MaxFiles: c.files})
		l := s.limiter
		flood := func(host byte) {
			source := connSource{"port", netip.AddrFrom4([4]byte{10, 0, 0, host})}
			for l.fitsLocked(&l.clients, source) {
				l.addLocked(&countedConn{source: source}, &l.clients)
			}
		}
		flood(1)
		if u := s.ConnUsage().Address; u.Open != c.address || u.Max != c.address {
			t.Errorf("%d files, one address: got %+v, want %d", c.files, u, c.address)
		}
		flood(2)
		flood(3)
		if u := s.ConnUsage().Port; u.Open != c.port || u.Max != c.port || !l.fitsLocked(&l.clients, connSource{listener: "other"}) {
			t.Errorf("%d files, one port: got %+v, want %d, and room on another port", c.files, u, c.port)
		}
	}
}

// Network clients cannot take the operator's watches or in-flight bytes.
func TestSocketHasAReserve(t *testing.T) {
	s := New(nil, Options{MaxWatches: 10, MaxInflightBytes: 1000})
	s.watches.Share("10.0.0.1:1", 10).Add(11)
	s.inflightShare("10.0.0.1:1").Add(1100)
	socket := s.as(&principal{via: viaSocket})
	admits := func(s *Server) bool {
		_, err := s.admitWatch(overHTTP, "@")
		return err == nil
	}
	if admits(s) || !admits(socket) || admits(socket) {
		t.Error("want exactly one more watch, for the socket")
	}
	if s.inflightShare("@").Acquire(1) || !socket.inflightShare("@").Acquire(100) {
		t.Error("want 100 more bytes, for the socket only")
	}
}
