//go:build linux && integration

package upgrade

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/freeport"
	"github.com/meshkv/meshkv/jepsen/lab"
)

// While a released member remains, the Redis commands for expiries and counters keep
// working in a form that the member can replicate, and the native operation is refused.
// After the upgrade, the keys from that time can be extended like any other.
func TestExpiryDuringUpgrade(t *testing.T) {
	t.Parallel()
	for name, from := range map[string]release{"0.1.0": v010, "0.2.0": v020} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			expiryDuringUpgrade(t, from)
		})
	}
}

func expiryDuringUpgrade(t *testing.T, from release) {
	c := startCluster(t, lab.Options{Nodes: 2, Binary: released[from.commit].Path(t), Plain: true})
	upgraded, old := c.Nodes[0], c.Nodes[1]
	c.meshkv(old, current.Path(t), "put", "redis/created", "yes")
	c.converge("redis")
	addrs, err := freeport.Addrs(1)
	must(t, err)
	upgraded.Args = []string{"--redis", addrs[0]}
	c.restart(upgraded, current.Path(t))
	c.awaitMembers(c.Nodes)
	redis := goredis.NewClient(&goredis.Options{Addr: addrs[0], ReadTimeout: waitTimeout})
	defer redis.Close()
	must(t, c.Await(c.ctx, c.Nodes[:1], waitTimeout, "serve Redis clients", func(*lab.Node) (bool, error) {
		err := redis.Get(c.ctx, "created").Err()
		return err == nil, err
	}))
	// do sends each command, which ends in the reply that it must get.
	do := func(commands ...string) {
		t.Helper()
		for _, command := range commands {
			var args []any
			for word := range strings.FieldsSeq(command) {
				args = append(args, word)
			}
			last := len(args) - 1
			if got, err := redis.Do(c.ctx, args[:last]...).Result(); err != nil || fmt.Sprint(got) != args[last] {
				t.Fatalf("%s: got %v, %v", command, got, err)
			}
		}
	}
	expire := func() error {
		at, err := upgraded.Client(c.ctx)
		must(t, err)
		ks, err := at.Keyspace(c.ctx, "redis")
		must(t, err)
		_, err = client.Expire(c.ctx, ks, "created", time.Hour)
		return err
	}

	do("SET n 5 OK", "INCR n 6", "EXPIRE n 5000 1", "INCR n 7", "HSET h f v 1", "EXPIRE h 5000 1", "HSET h g v 1")
	if err := expire(); !errors.Is(err, client.ErrNotUpgraded) {
		t.Errorf("Expire with an old member: got %v, want ErrNotUpgraded", err)
	}
	c.converge("redis")
	if got := strings.TrimSpace(c.meshkv(old, current.Path(t), "get", "redis/n", "-o", "raw")); got != "7" {
		t.Errorf("the old member reads %q, want 7", got)
	}

	c.restart(old, current.Path(t))
	c.awaitMembers(c.Nodes)
	must(t, c.Await(c.ctx, c.Nodes[:1], waitTimeout, "accept Expire", func(*lab.Node) (bool, error) {
		err := expire()
		return err == nil, err
	}))
	do("INCR n 8", "PERSIST n 1", "TTL n -1", "PERSIST h 1", "TTL h -1", "HLEN h 2")
	c.converge("redis")
}
