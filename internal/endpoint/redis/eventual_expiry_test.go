package redis_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// An expiry time is stored exactly, whenever the write is applied. The skewed clock stands for
// the time that passes between parsing a command and applying it.
func TestEventualExpiryTimeIsExact(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		machines, addrs := formAgents(t, cluster, nodetest.Shape{Agents: 1})
		machines[0].SkewClock(15 * time.Millisecond)
		w := openWire(t, addrs[0], "SET b 1", "SET c 1", "SADD set 1", "SADD replaced 1")
		at := fmt.Sprint(time.Now().Add(time.Hour).UnixMilli())
		w.expect(
			"SET a 1 PXAT "+at, "OK", "PEXPIRETIME a", at,
			"SET a 2 KEEPTTL", "OK", "PEXPIRETIME a", at,
			"SET a 3 GET PXAT "+at, "2", "PEXPIRETIME a", at,
			"SET replaced 1 PXAT "+at, "OK", "PEXPIRETIME replaced", at,
			"PEXPIREAT b "+at, "1", "PEXPIRETIME b", at,
			"PEXPIREAT b "+at+" LT", "0", "PEXPIREAT b "+at+" GT", "0",
			"GETEX c PXAT "+at, "1", "PEXPIRETIME c", at,
			"PEXPIREAT set "+at, "1", "PEXPIRETIME set", at,
		)
	})
}
