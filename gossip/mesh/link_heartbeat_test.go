package mesh

import (
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/internal/base/pulse"
)

type writeCounter struct {
	net.Conn
	writes atomic.Int64
}

func (c *writeCounter) Write(b []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(b)
}

// Each side of an idle link writes once per LinkPing: a ping and a pong in turn. That is the least
// with which the peer receives data once per LinkPing. Periodic data replaces the write of the ping.
func TestWritesPerLink(t *testing.T) {
	var timing Timings
	timing.setDefaults()
	const periods = 20
	for _, c := range []struct {
		name   string
		data   bool
		offset time.Duration // of the data from the multiples of LinkPing
		writes int64         // of each side
	}{
		{"idle", false, 0, periods},
		{"data together with the pings", true, -time.Microsecond, periods + periods/2},
		{"data between the pings", true, -pulse.Beat, 2 * periods},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				near, far := memoryPair(t)
				conns := []*writeCounter{{Conn: near}, {Conn: far}}
				var links []*Link
				for i, conn := range conns {
					l := newLink(conn, Member{}, timing)
					l.dialed = i == 0
					defer l.Close()
					go l.run(t.Context(), nil)
					go func() {
						for l.Err() == nil {
							l.ReadFrame(nil)
						}
					}()
					links = append(links, l)
				}
				time.Sleep(pulse.Until(time.Now(), 4*timing.LinkPing) + 2*timing.LinkPing + pulse.Beat/2)
				for _, conn := range conns {
					conn.writes.Store(0)
				}

				for range periods {
					next := time.Now().Add(timing.LinkPing)
					time.Sleep(time.Until(next.Truncate(timing.LinkPing).Add(c.offset)))
					for _, l := range links {
						checkHeartbeat(t, l)
						if c.data {
							l.WriteFrame([]byte("summary")) // an error closes the link
						}
					}
					time.Sleep(time.Until(next))
				}
				for i, conn := range conns {
					if got := conn.writes.Load(); got != c.writes {
						t.Errorf("side %d: %d writes in %d periods, want %d", i, got, periods, c.writes)
					}
				}
			})
		})
	}
}

func checkHeartbeat(t *testing.T, l *Link) {
	t.Helper()
	silence, unanswered := time.Since(l.Heard()), time.Since(l.LastPong())
	if silence > l.timing.LinkPing || unanswered > 2*l.timing.LinkPing || l.RTT() != 2*latency {
		t.Errorf("last data %s ago, last pong %s ago, round trip %s", silence, unanswered, l.RTT())
	}
}
