package redis_test

import (
	"fmt"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/meshkv/meshkv/internal/endpoint/redis"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node"
)

// replicationDelay is the one-way delay between the nodes of a trio. Commands that are
// sent within that time are concurrent.
const replicationDelay = 50 * time.Millisecond

// A trio is a Redis client at each of three linked nodes.
type trio struct {
	t       *testing.T
	clients []*goredis.Client
}

func runTrio(t *testing.T, test func(*trio)) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		x := &trio{t: t}
		var join []string
		names := []string{"a", "b", "c"}
		for _, name := range names {
			m := c.Start(node.Config{Name: name, Join: join, Durability: node.DurabilityMemory})
			join = []string{m.Node.MeshAddr()}
			x.clients = append(x.clients, dial(t, serve(t, m, redis.Options{})))
		}
		x.do(0, "SET ready 1")
		for _, at := range x.clients {
			nodetest.Await(t, "the key has replicated", func() bool { return at.Get(t.Context(), "ready").Val() == "1" })
		}
		time.Sleep(5 * time.Second) // the nodes link to each other and finish their initial sync
		for _, from := range names {
			for _, to := range names {
				if from != to {
					c.Net.SetDelay(testnet.Route{From: from, To: to}, replicationDelay)
				}
			}
		}
		test(x)
	})
}

// do sends a command to node i, and returns the reply.
func (x *trio) do(i int, command string) string {
	reply, err := send(x.t.Context(), x.clients[i], command)
	if err != nil && reply != "nil" {
		x.t.Fatalf("%s: %s", command, reply)
	}
	return reply
}

// concurrently sends the first command to the first node, the second to the second, and
// so on, each after the reply to the last. It then lets the writes replicate.
func (x *trio) concurrently(commands ...string) {
	for i, command := range commands {
		x.do(i, command)
		time.Sleep(time.Millisecond)
	}
	time.Sleep(10 * replicationDelay)
}

// check requires the same reply from all nodes.
func (x *trio) check(command, want string) {
	x.t.Helper()
	for i := range x.clients {
		if got := x.do(i, command); got != want {
			x.t.Errorf("node %d: %s = %s, want %s", i, command, got, want)
		}
	}
}

func TestExpireUndoesNoWrite(t *testing.T) {
	runTrio(t, func(x *trio) {
		for i, touch := range []string{"EXPIRE %s 500", "GETEX %s EX 500", "PERSIST %s"} {
			session, role := fmt.Sprint("session:", i), fmt.Sprint("role:", i)
			x.concurrently("SET "+session+" user EX 100", "SET "+role+" admin EX 100")
			x.concurrently("DEL "+session, fmt.Sprintf(touch, session))
			x.concurrently("SET "+role+" guest EX 100", fmt.Sprintf(touch, role))
			x.check("GET "+session, "nil")
			x.check("GET "+role, "guest")
			x.check("EXPIRE "+role+" 101 LT", "0") // the new value keeps its own expiry
		}
		x.concurrently("SADD set a b", "HSET hash f old", "INCRBY counter 5")
		x.concurrently("SREM set a", "EXPIRE set 500")
		x.concurrently("HSET hash f new", "EXPIRE hash 500")
		x.concurrently("DEL counter", "EXPIRE counter 500")
		x.check("SMEMBERS set", "{b}")
		x.check("HGET hash f", "new")
		x.check("EXISTS counter", "0")
	})
}

func TestBaseValueCountsOnce(t *testing.T) {
	runTrio(t, func(x *trio) {
		x.concurrently("INCR n")
		x.concurrently("SET n 5", "SET n 7")
		x.check("GET n", "7")

		x.concurrently("SET stock 100")
		x.concurrently("DECR stock", "DECR stock", "DECR stock")
		x.check("GET stock", "97")
		x.concurrently("SET unsent 100", "DECR unsent", "DECR unsent")
		x.check("GET unsent", "98")

		x.concurrently("SET stock 10", "DECR stock")
		x.check("GET stock", "10")
		x.concurrently("DEL unsent", "DECR unsent")
		x.check("GET unsent", "nil")
	})
}

func TestRateLimiterCountsEveryRequest(t *testing.T) {
	runTrio(t, func(x *trio) {
		for n := range 90 {
			i := n % 3
			for _, command := range []string{"MULTI", "INCR sliding", "EXPIRE sliding 10", "EXEC"} {
				x.do(i, command)
			}
			if x.do(i, "INCR first") == "1" {
				x.do(i, "EXPIRE first 10")
			}
			x.do(i, "INCR nx")
			x.do(i, "EXPIRE nx 10 NX")
			time.Sleep(replicationDelay / 5)
		}
		time.Sleep(10 * replicationDelay)
		x.check("MGET sliding first nx", "[90 90 90]")
		time.Sleep(10 * time.Second)
		x.check("EXISTS sliding first nx", "0")
		x.concurrently("INCR first", "INCR first")
		x.check("GET first", "2")
		x.check("TTL first", "-1")
	})
}

func TestExpiredKeyStaysGone(t *testing.T) {
	runTrio(t, func(x *trio) {
		x.concurrently("SET string old", "SET string new EX 2")
		x.concurrently("HSET hash f v", "SADD set a")
		x.concurrently("EXPIRE hash 2", "HSET hash g v")
		x.concurrently("SADD set b", "EXPIRE set 2")
		x.check("HLEN hash", "2")
		for _, d := range []time.Duration{2 * time.Second, 150 * time.Second} { // the second includes garbage collection
			time.Sleep(d)
			x.check("EXISTS string hash set", "0")
			x.check("DBSIZE", "1")
		}
	})
}
