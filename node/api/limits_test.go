package api

import (
	"testing"

	"github.com/meshkv/meshkv/internal/base/connlimit"
	"github.com/meshkv/meshkv/internal/testutil/limitsdoc"
)

func TestLimitsAreDocumented(t *testing.T) {
	o := Options{}.withDefaults()
	limitsdoc.Check(t, "over HTTP %s of body", limitsdoc.Size(maxStrongBody))
	most := connlimit.For(1 << 20)
	limitsdoc.Check(t, "connections to a node: %s", limitsdoc.Count(most.Clients))
	limitsdoc.Check(t, "connections from other nodes: %s", limitsdoc.Count(most.Peers))
	limitsdoc.Check(t, "connections to the admin socket: %s", limitsdoc.Count(most.Socket))
	limitsdoc.Check(t, "DNS connections over TCP: %s", limitsdoc.Count(most.DNS))
	limitsdoc.Check(t, "reserved for health probes: %s", limitsdoc.Count(probeSlots))
	limitsdoc.Check(t, "without a valid credential: %s", limitsdoc.Duration(authTimeout))
	limitsdoc.Check(t, "watches over all connections: %s", limitsdoc.Count(o.MaxWatches))
	limitsdoc.Check(t, "on one native connection: %s", limitsdoc.Count(o.MaxInflight))
	limitsdoc.Check(t, "requests in flight: %s", limitsdoc.Size(int64(o.MaxInflightBytes)))
	limitsdoc.Check(t, "silence of a native connection: %s", limitsdoc.Duration(o.IdleTimeout))
	limitsdoc.Check(t, "without a request: %s", limitsdoc.Duration(o.KeepAlive))
	limitsdoc.Check(t, "does not read: %s", limitsdoc.Duration(o.WriteTimeout))
}
