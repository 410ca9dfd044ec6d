package catalogtest

import (
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

func TestRecheckIgnoresAProbeThatBeganEarlier(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Agents: 1})[0]
		var code atomic.Int64
		code.Store(http.StatusOK)
		addr := serveHTTP(t, m, "127.0.0.1:8080", false, func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(int(code.Load()))
			time.Sleep(3 * time.Second)
		})
		register(t, m, client.Service{Name: "web", Checks: []client.HealthCheck{{HTTP: "http://" + addr, Interval: time.Hour}, {HTTP: "http://" + addr, Interval: time.Hour, FailuresBeforeCritical: 2}}})
		nodetest.Settle(time.Second)
		code.Store(http.StatusBadGateway)
		changed := time.Now()
		for i, want := range []client.CheckStatus{"", client.CheckCritical, client.CheckCritical} {
			nodetest.Settle(5 * time.Second)
			r, err := m.Node.Services().Recheck(t.Context(), "WEB", time.Since(changed))
			must(t, err)
			if got := r.Instances[0].Checks; got[0].Status != want || got[1].Status != "" {
				t.Errorf("result %d is %+v, want %q and a tolerated failure", i, got, want)
			}
		}
		nodetest.Settle(5 * time.Second)
		if r, err := m.Node.Services().Local(t.Context()); err != nil || r.Instances[0].Status != client.CheckPassing {
			t.Errorf("the extra probes have changed the catalog: %+v, %v", r.Instances, err)
		}
	})
}
