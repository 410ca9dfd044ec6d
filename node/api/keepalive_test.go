package api

import (
	"io"
	"testing"
	"testing/synctest"
	"time"
)

// A load balancer that reuses a connection must not meet its end, so it is the first to close. The
// longest that a common one keeps them is 10 minutes.
func TestIdleConnectionsOutliveLoadBalancers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, addr := start(t, newCluster(t, 5), Options{})
		exchange(t, addr, "GET", "/livez", "") // it serves
		s.mu.Lock()
		defer s.mu.Unlock()
		for srv := range s.servers {
			if srv.IdleTimeout <= 10*time.Minute {
				t.Errorf("an idle connection is kept for %s, want more than 10m", srv.IdleTimeout)
			}
		}
	})
}

// Clients that leave their connections open cannot keep others out: near the bound a connection
// ends with its answer.
func TestCrowdedServerKeepsNoConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, addr := start(t, newCluster(t, 5), Options{MaxConns: 4})
		for taken := 1; taken <= 4; taken++ {
			c := loopbackOf(t).newHTTPClient(t) // a connection of its own, which stays open
			resp, err := c.Get("http://" + addr + "/livez")
			if err != nil {
				t.Fatal(err)
			}
			if _, err := io.Copy(io.Discard, resp.Body); err != nil { // only then is the connection kept
				t.Fatal(err)
			}
			resp.Body.Close()
			if want := taken == 4; resp.Close != want {
				t.Errorf("%d of 4 connections taken: closed after the answer: %v, want %v", taken, resp.Close, want)
			}
		}
	})
}
