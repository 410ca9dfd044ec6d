package redis_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// expectDatabase checks one line of INFO keyspace. The average TTL may be up to a minute
// less than a positive avgTTL, because time has passed since the keys were written.
func (w *wire) expectDatabase(db, keys, expires int, avgTTL int64) {
	w.t.Helper()
	info := w.do("INFO keyspace")
	_, line, _ := strings.Cut(info, fmt.Sprintf("\r\ndb%d:", db))
	var gotKeys, gotExpires int
	var gotTTL int64
	_, err := fmt.Sscanf(line, "keys=%d,expires=%d,avg_ttl=%d", &gotKeys, &gotExpires, &gotTTL)
	if err != nil || gotKeys != keys || gotExpires != expires || gotTTL > avgTTL || gotTTL < max(avgTTL-60_000, min(avgTTL, 0)) {
		w.t.Errorf("got %q, want db%d:keys=%d,expires=%d,avg_ttl=%d", info, db, keys, expires, avgTTL)
	}
}

func TestInfoCountsTTLs(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		machines, addrs := formAgents(t, cluster, nodetest.Shape{Servers: 1, Agents: 1})
		for db := range 2 {
			openWire(t, addrs[0], fmt.Sprint("SELECT ", db), "SET plain 1", "SET set 1 EX 1000", "SET later 1", "EXPIRE later 3000",
				"SET persisted 1 EX 1000", "PERSIST persisted", "SET gone 1 PX 100")
		}
		openWire(t, addrs[0], "SADD members a b", "EXPIRE members 2000", "SELECT 2", "SET plain 1")
		nodetest.Settle(10 * time.Second)
		check := func(addr address) {
			t.Helper()
			w := openWire(t, addr)
			w.expectDatabase(0, 5, 3, 2_000_000)
			w.expectDatabase(1, 4, 2, 2_000_000)
			w.expectDatabase(2, 1, 0, 0)
		}
		check(addrs[0])
		check(addrs[1])

		machines[0].Stop() // monitoring needs no quorum
		nodetest.Settle(10 * time.Second)
		check(addrs[1])
	})
}

func TestInfoDoesNotScanLargeDatabase(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		_, addrs := formAgents(t, cluster, nodetest.Shape{Servers: 1})
		w := openWire(t, addrs[0])
		for i := range 1000 { // the long keys fill several pages of a listing
			w.expect(fmt.Sprintf("SET %0600d 1 EX 1000", i), "OK")
		}
		w.expectDatabase(0, 1000, 1000, 1_000_000)
		w.expect("SET more 1", "OK")
		w.expectDatabase(0, 1001, -1, -1)
	})
}

func TestInfoCountsTTLsOnlyForReaderOfAllKeys(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		machines, addrs := formAgents(t, cluster, nodetest.Shape{Servers: 1, Secured: true})
		owner := newToken(t, machines[0], "owner", client.AccessChange{Read: []string{"redis"}, Write: []string{"redis"}})
		admin := newToken(t, machines[0], "ops", client.AccessChange{Admin: []string{"*"}}) // sees sizes, but no keys
		nodetest.Settle(5 * time.Second)
		openWire(t, addrs[0], "AUTH "+owner, "SET secret 1 EX 1000").expectDatabase(0, 1, 1, 1_000_000)
		openWire(t, addrs[0], "AUTH "+admin).expectDatabase(0, 1, -1, -1)
	})
}
