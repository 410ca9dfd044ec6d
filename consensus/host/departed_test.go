package host_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/model/health"
)

func TestOldestDepartedServersAreForgotten(t *testing.T) {
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		h := c.start("s", "s")
		c.leaderOf(ctx, "s", "_system")
		registered := func(name string) bool {
			return slices.ContainsFunc(h.Survey(ctx).Servers, func(s health.Server) bool { return s.Name == name })
		}
		for i := range 19 {
			name := fmt.Sprint("r", i)
			table, _ := h.Entry("_system")
			c.start(name).Learn(table)
			for !registered(name) {
				c.sleepOrFail(ctx, "%s has not registered", name)
			}
			c.stop(name)
			if i > 0 { // r0 has only failed
				c.mu.Lock()
				c.down[name] = time.Time{}
				c.mu.Unlock()
			}
		}
		for registered("r2") {
			c.sleepOrFail(ctx, "r2 is still registered")
		}
		if !registered("r0") || registered("r1") || !registered("r3") {
			t.Errorf("the servers are %+v, want all but r1 and r2", h.Survey(ctx).Servers)
		}
	})
}
