package redis_test

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/redis"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
	"github.com/meshkv/meshkv/node/api"
)

// onThreeAgents runs a test with one connection to the strong database at each of three
// servers. The keyspace does not exist yet.
func onThreeAgents(t *testing.T, test func(t *testing.T, at []*wire, addrs []address)) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		_, addrs := formAgents(t, cluster, nodetest.Shape{Servers: 3})
		var at []*wire
		for _, addr := range addrs {
			at = append(at, openWire(t, addr, "SELECT 1"))
		}
		test(t, at, addrs)
	})
}

// Fifty clients increment one key, starting with the first use of the database. Each
// increment returns a different number.
func TestStrongHotKey(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, _ []*wire, addrs []address) {
		const clients, each = 50, 10
		got := make([]int, clients*each)
		var running sync.WaitGroup
		for i := range clients {
			w := openWire(t, addrs[i%3], "SELECT 1")
			running.Go(func() {
				for j := range each {
					reply := w.do("INCR k")
					if got[i*each+j], _ = strconv.Atoi(reply); got[i*each+j] == 0 {
						t.Errorf("INCR: %s", reply)
					}
				}
			})
		}
		running.Wait()
		slices.Sort(got)
		if got[0] != 1 || got[len(got)-1] != len(got) || len(slices.Compact(slices.Clone(got))) != len(got) {
			t.Errorf("got %v, want each number from 1 to %d once", got, len(got))
		}
	})
}

// Increments succeed until the last moment of a key's TTL, and do not move the expiry.
func TestStrongIncrementKeepsTTL(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, at []*wire, _ []address) {
		at[0].expect("SET k 1 PX 1500", "OK")
		began, expires := time.Now(), at[1].do("PEXPIRETIME k")
		for n := 2; time.Since(began) < 1450*time.Millisecond; n++ {
			at[n%3].expect("INCR k", strconv.Itoa(n), "PEXPIRETIME k", expires)
			time.Sleep(40 * time.Millisecond)
		}
		time.Sleep(time.Until(began.Add(1510 * time.Millisecond)))
		at[2].expect("GET k", "nil", "SCAN 0", "[0 []]", "KEYS *", "[]", "INCR k", "1", "TTL k", "-1")
	})
}

func TestStrongLongKeys(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, at []*wire, _ []address) {
		key := strings.Repeat("k", client.MaxStrongKey)
		at[0].expect("SET "+key+" 1", "OK", "INCR "+key, "2", "EXPIRE "+key+" 9", "1", "TYPE "+key, "string", "WATCH "+key, "OK",
			`EVAL "return redis.call('GET', KEYS[1])" 1 `+key, "2", "KEYS k*", "["+key+"]", "RANDOMKEY", key,
			"SET k"+key+" 1", "-ERR bad request: a key must be 1 to 16384 bytes...", "SET z 1", "OK")
		cursor, _, _ := strings.Cut(at[0].do("SCAN 0 COUNT 1")[1:], " ")
		at[0].expect("SCAN "+cursor, "[0 [z]]", "DEL "+key, "1")
	})
}

// A client gets the error for an oversized command, although it reads only after it has sent all of it.
func TestOversizedCommand(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		c := dial(t, serve(t, cluster.Form(nodetest.Shape{Agents: 1})[0], redis.Options{}))
		wantReply(t, c, "!a command has at most", "SET", "k", strings.Repeat("x", 16<<20))
	})
}

// A pattern with a wildcard for the database covers the selected one, in either mode.
func TestStrongExpiryIsNotified(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, at []*wire, _ []address) {
		at[0].expect("SET k 1 EX 5", "OK")
		at[1].expect("PSUBSCRIBE __keyevent@*__:expired", "[psubscribe __keyevent@*__:expired 1]")
		at[1].receives("[pmessage __keyevent@*__:expired __keyevent@1__:expired k]")
	})
}

// Readers never see a part of an MSET or of a transaction.
func TestStrongAtomicity(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, at []*wire, _ []address) {
		const rounds = 60
		at[0].expect("MSET a 0 b 0", "OK")
		var running sync.WaitGroup
		running.Go(func() {
			for i := range rounds {
				at[0].expect(fmt.Sprintf("MSET a %d b %[1]d", i), "OK")
			}
		})
		running.Go(func() {
			for range rounds {
				at[1].expect("MULTI", "OK", "INCR a", "QUEUED", "INCR b", "QUEUED", "EXEC", "[...")
			}
		})
		seen := make(map[string]bool)
		for range 2 * rounds {
			got := at[2].do("MGET a b")
			if a, b, _ := strings.Cut(strings.Trim(got, "[]"), " "); a != b {
				t.Errorf("MGET a b = %s", got)
			}
			seen[got] = true
		}
		running.Wait()
		if len(seen) < 5 {
			t.Errorf("the reads did not overlap the writes: %v", seen)
		}
	})
}

func TestStrongWatch(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, at []*wire, _ []address) {
		for _, c := range []struct {
			before    string
			meanwhile []string
			want      string
		}{
			{"DEL k", []string{"SET k 1", "DEL k"}, "*-1"},
			{"SET k 1", []string{"SET k 1"}, "*-1"},
			{"SET k 1", []string{"EXPIRE k 100"}, "*-1"},
			{"SET k 1", []string{"FLUSHDB"}, "*-1"},
			{"SET k 1 PX 500", nil, "*-1"},
			{"SET k 1", []string{"SET other 1", "SET k 2 NX", "PERSIST k"}, "[OK]"},
			{"DEL k", []string{"DEL k"}, "[OK]"},
		} {
			at[1].do(c.before)
			at[0].expect("WATCH k", "OK")
			for i, command := range c.meanwhile {
				at[1+i%2].do(command)
			}
			time.Sleep(time.Second)
			at[0].expect("MULTI", "OK", "SET x 1", "QUEUED")
			if got := at[0].do("EXEC"); got != c.want {
				t.Errorf("%s, WATCH k, %q: got %s, want %s", c.before, c.meanwhile, got, c.want)
			}
		}

		const long = 5000
		fmt.Fprint(at[0], "MULTI\r\n"+strings.Repeat("INCR n\r\n", long))
		for range long + 1 {
			at[0].read()
		}
		if got := at[0].do("EXEC"); !strings.HasSuffix(got, " 4999 5000]") {
			t.Errorf("a long transaction: got %.100s", got)
		}
	})
}

// A subscriber at an agent that is not a server is notified of writes at other agents, and
// of expiry. Its pattern is the one that valkeyrie uses.
func TestStrongNotifications(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		_, addrs := formAgents(t, cluster, nodetest.Shape{Servers: 1, Agents: 2})
		sub := openWire(t, addrs[1], "SELECT 1", "PSUBSCRIBE __keyspace*:dir/*")
		openWire(t, addrs[2], "SELECT 1", "SET dir/a 1", "SET other 1", "DEL dir/a", "SET dir/b 1 PX 300")
		for _, want := range []string{"dir/a set", "dir/a del", "dir/b set", "dir/b expire", "dir/b expired"} {
			sub.receives("[pmessage __keyspace*:dir/* __keyspace@1__:" + want + "]")
		}
	})
}

// In a secured cluster, clients without admin permission create a declared database by
// using it, at several agents at once.
func TestDeclaredDatabaseInSecuredCluster(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		machines, addrs := formAgents(t, cluster, nodetest.Shape{Servers: 1, Agents: 2, Secured: true})
		auth := "AUTH " + newToken(t, machines[0], "app", client.AccessChange{Read: []string{"redis-1/app:"}, Write: []string{"redis-1/app:", "redis-1/drop:"}})
		nodetest.Settle(5 * time.Second)
		var running sync.WaitGroup
		for _, addr := range addrs {
			w := openWire(t, addr, auth, "SELECT 1")
			running.Go(func() { w.expect("SET app:ready 1", "OK", "SETNX app:ready 1", "0") })
		}
		running.Wait()
		openWire(t, addrs[1], auth, "SELECT 1").expect(
			"SET drop:a 1 EX 10", "OK", "GETSET drop:a 1", "-NOPERM...", "MGET app:a secret", "-NOPERM...",
			"MULTI", "OK", "SET app:a 1", "QUEUED", "SET secret 1", "QUEUED", "EXEC", "-NOPERM...", "GET app:a", "nil",
			"FLUSHALL", "-NOPERM flush database 1...", "WAIT 1 0", "0")
		openWire(t, addrs[1], "SELECT 1").expect("SET app:a 1", "-NOAUTH...", "WAIT 0 0", "-NOAUTH...", "FLUSHALL", "-NOAUTH...",
			"CONFIG GET databases", "[databases 16]", "CONFIG GET appendonly", "[appendonly no]") // CONFIG does not reveal the mode

		// Tracking does not reveal changes to a key that the client may not read.
		tracks := openWire(t, addrs[2], auth, "HELLO 3", "CLIENT TRACKING ON", "SELECT 1")
		tracks.expect("GET drop:a", "-NOPERM...", "GET app:a", "nil")
		openWire(t, addrs[0], auth, "SELECT 1", "SET drop:a 1", "SET app:a 1")
		tracks.receives(">[invalidate [app:a]]")
	})
}

// An oldCluster rejects programs, like a cluster with a member that does not support them.
type oldCluster struct{ client.Caller }

func (c oldCluster) Call(ctx context.Context, call *client.Call) (client.Reply, error) {
	if call.Op == client.OpStrong && call.Strong.Kind == client.CallProgram {
		return client.Reply{}, client.ErrNotUpgraded
	}
	return c.Caller.Call(ctx, call)
}

// Commands work before the whole cluster supports programs, and the TTLs that they set
// survive the upgrade.
func TestStrongBeforeUpgrade(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		m := cluster.Start(node.Config{Name: "n1", Server: true, BootstrapServers: []string{"n1"}})
		cluster.CreateStrong("redis", 1)
		s, err := redis.NewServer(api.New(oldCluster{m.Node.API()}, api.Options{IsStrong: m.Node.IsStrong}), redis.Options{})
		if err != nil {
			t.Fatal(err)
		}
		l, addr := listen(t, m)
		go s.Serve(l)
		defer s.Stop(t.Context())
		playStrong(t, addr, false)

		const limit = "-ERR until all nodes are upgraded, a TTL in a strong database must be from 1s to 24h, got "
		w := openWire(t, addr)
		w.expect("SET short 1 PX 500", limit+"500ms...", "SET long 1 EX 90000", limit+"90000000ms", "EXISTS short", "0", "SET k 1 EX 100", "OK", "SET p 1 EX 100", "OK", "WATCH k", "OK")
		openWire(t, addr).expect("INCR k", "2")
		w.expect("MULTI", "OK", "INCR k", "QUEUED", "EXEC", "*-1")
		var running sync.WaitGroup
		for range 4 {
			w := openWire(t, addr)
			running.Go(func() { w.do("INCR k"); w.do("INCR k") })
		}
		running.Wait()

		upgraded := openWire(t, serve(t, m, redis.Options{}))
		upgraded.expect("INCR k", "11", "TTL k", "100", "PERSIST p", "1")
		time.Sleep(2 * time.Minute)
		upgraded.expect("MGET k p", "[nil 1]")
	})
}
