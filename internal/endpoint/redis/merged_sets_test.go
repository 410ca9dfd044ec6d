package redis_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/redis"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// limited returns a client of a database with the given settings.
func limited(t *testing.T, cluster *nodetest.Cluster, change client.SettingsChange) *goredis.Client {
	m := cluster.Start(node.Config{Name: "n1"})
	c := dial(t, serve(t, m, redis.Options{}))
	if err := c.Set(t.Context(), "old", "", 0).Err(); err != nil {
		t.Fatal(err)
	}
	if _, err := m.Node.API().Call(t.Context(), &client.Call{Op: client.OpSettings, Keyspace: "redis", Settings: &change}); err != nil {
		t.Fatal(err)
	}
	return c
}

// Each SET of a pipeline gets the reply that it would get by itself.
func TestPipelinedSetsMeetLimitsOneByOne(t *testing.T) {
	for name, c := range map[string]struct {
		change client.SettingsChange
		want   []bool
	}{
		"keys": {client.SettingsChange{MaxKeys: new(int64(3))}, []bool{true, true, false, true}},
		"rate": {client.SettingsChange{Rate: new(int64(3))}, []bool{true, true, true, false}},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				replies, _ := limited(t, cluster, c.change).Pipelined(t.Context(), func(p goredis.Pipeliner) error {
					for _, key := range []string{"a", "b", "c", "old"} {
						p.Set(t.Context(), key, "v", 0)
					}
					return nil
				})
				var got []bool
				for _, r := range replies {
					got = append(got, r.Err() == nil)
				}
				if !slices.Equal(got, c.want) {
					t.Errorf("got %v, want the successes %v", replies, c.want)
				}
			})
		})
	}
}

// However the SETs of concurrent clients are grouped, exactly those that fit succeed, and a client
// reads its own write.
func TestConcurrentSetsFillAQuota(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		const quota = 500
		c := limited(t, cluster, client.SettingsChange{MaxKeys: new(int64(quota + 1))})
		var stored atomic.Int64
		var work sync.WaitGroup
		for i := range 40 {
			work.Go(func() {
				for n := range 20 {
					key := fmt.Sprint(i, "/", n)
					ok := c.Set(t.Context(), key, key, 0).Err() == nil
					if got := c.Get(t.Context(), key).Val(); got == key != ok {
						t.Errorf("SET %s succeeded: %v, but GET returned %q", key, ok, got)
					}
					if ok {
						stored.Add(1)
					}
				}
			})
		}
		work.Wait()
		if stored.Load() != quota {
			t.Errorf("%d SETs succeeded, want %d", stored.Load(), quota)
		}
	})
}

// In a secured cluster, each of many concurrent SETs is checked against the permissions of its own
// client, is recorded under that client's name, and is covered by that connection's WAIT.
func TestConcurrentSetsKeepTheirClients(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		machines, addrs := formAgents(t, cluster, nodetest.Shape{Servers: 1, Agents: 1, Secured: true})
		auth := make(map[string]string)
		for name, writable := range map[string]string{"alice": "redis", "bob": "redis", "carol": "redis/carol/0/", "dave": "other"} {
			auth[name] = "AUTH " + newToken(t, machines[0], name, client.AccessChange{Read: []string{"redis"}, Write: []string{writable}})
		}
		openWire(t, addrs[0], auth["alice"], "SET alice/first 1")
		nodetest.AwaitConverged(t, "redis", machines...)
		nodetest.Settle(5 * time.Second)

		const connections, each = 4, 20
		call := func(m *nodetest.Machine, c client.Call) (client.Reply, error) {
			c.Keyspace = "redis"
			return m.Node.API().Call(t.Context(), &c)
		}
		var work sync.WaitGroup
		start := make(chan struct{})
		for name := range auth {
			for i := range connections {
				w, allowed := openWire(t, addrs[0], auth[name]), name == "alice" || name == "bob" || name == "carol" && i == 0
				work.Go(func() {
					<-start
					var key string
					for n := range each {
						key = fmt.Sprint(name, "/", i, "/", n)
						w.expect("SET "+key+" 1", map[bool]string{true: "OK", false: "-NOPERM..."}[allowed])
					}
					if !allowed {
						return
					}
					w.expect("WAIT 1 0", "1")
					if _, err := call(machines[1], client.Call{Op: client.OpGet, Key: key}); err != nil {
						t.Errorf("%s at the peer, after WAIT: %v", key, err)
					}
				})
			}
		}
		close(start)
		work.Wait()

		nodetest.Settle(time.Second)
		r, err := call(machines[0], client.Call{Op: client.OpChangesSince, Past: &client.PastOptions{Moment: client.Moment{Ago: time.Hour}}})
		if err != nil {
			t.Fatal(err)
		}
		changes := r.Document.(client.Past).Changes
		if want := 1 + (2*connections+1)*each; len(changes) != want {
			t.Errorf("the history has %d changes, want %d", len(changes), want)
		}
		for _, c := range changes {
			if want, _, _ := strings.Cut(c.Key, "/"); c.Client != want {
				t.Fatalf("the history attributes %s to %q", c.Key, c.Client)
			}
		}
	})
}
