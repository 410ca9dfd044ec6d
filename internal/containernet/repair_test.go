package containernet

import (
	"errors"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

func TestRepairsFollowEvents(t *testing.T) {
	withTwoHosts(t, func(t *testing.T, h, _ *testHost) {
		repairs := func(events int, pause time.Duration) (count int) {
			h.runtime.with(func() { h.runtime.repairs = 0 })
			for range events {
				wait.Notify(h.runtime.kernelEvents)
				nodetest.Settle(2 * eventDelay)
			}
			nodetest.Settle(pause)
			h.runtime.with(func() { count = h.runtime.repairs })
			return count
		}
		idle, single, storm := repairs(0, auditInterval), repairs(1, 0), repairs(int(5*repairInterval/eventDelay), 0)
		if idle != 1 || single != 1 || storm > repairBurst+10 {
			t.Errorf("got %d repairs in an idle minute, %d after one event, and %d in a storm", idle, single, storm)
		}
	})
}

func TestOrdinaryNetworksNeedNoXFRM(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		h := newHosts(t, c, nodetest.Shape{Servers: 1})[0]
		h.join()
		awaitAgreement(t, h)
		h.runtime.with(func() { h.runtime.closeErr = errors.ErrUnsupported })
		nodetest.Settle(time.Second)
		h.expectRefusal(Definition{Name: "back", Internal: true}, CreateOptions{Strict: true}, "unsupported")
		_, _ = h.createAndWait(Definition{Name: "back", Internal: true}, CreateOptions{}) // the runtime's networks show the result
		must(t, h.create("shop"))
		nodetest.Settle(2 * repairInterval)
		h.runtime.with(func() {
			if got := h.runtime.networks; got["back"].IsValid() || !got["shop"].IsValid() {
				t.Errorf("the runtime has %v, want only shop", got)
			}
		})
	})
}
