package redis_test

import (
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

func TestTracking(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		_, addrs := formAgents(t, cluster, nodetest.Shape{Servers: 1, Agents: 2})
		for _, selectDB := range []string{"SELECT 0", "SELECT 1"} {
			writer := openWire(t, addrs[1], selectDB)
			write := func(commands ...string) {
				for _, command := range commands {
					writer.do(command)
					nodetest.Settle(time.Second)
				}
			}
			open := func(options string) *wire {
				return openWire(t, addrs[2], "HELLO 3", "CLIENT TRACKING ON "+options, selectDB)
			}

			// A key is invalidated once per read, even if it did not exist.
			w := open("")
			w.expect("MGET a b", "[nil nil]")
			write("SET unread 1", "SET a 1", "SET a 2", "SET b 1 EX 5")
			w.receives(">[invalidate [a]]")
			w.receives(">[invalidate [b]]")
			w.expect("GET b", "1")
			w.receives(">[invalidate [b]]") // at expiry
			w.expect("GET a", "2")
			write("EXPIRE a 1000")
			w.receives(">[invalidate [a]]")
			w.expect("GET a", "2", "SET a 3", "OK")
			w.receives(">[invalidate [a]]")
			nodetest.Settle(time.Second)
			w.expect("GET a", "3", "CLIENT TRACKING OFF", "OK")
			write("SET a 4")
			w.expect("PING", "PONG")

			// This is how rueidis caches a key.
			w = open("OPTIN")
			w.expect("GET b", "nil", "CLIENT CACHING YES", "OK", "MULTI", "OK", "PTTL a", "QUEUED", "GET a", "QUEUED", "EXEC", "[-1 4]", "GET c", "nil")
			write("SET b 1", "SET c 1", "DEL a")
			w.receives(">[invalidate [a]]")

			w = open("OPTOUT")
			w.expect("CLIENT CACHING NO", "OK", "GET b", "1", "GET c", "1", "CLIENT CACHING YES", "-ERR CLIENT CACHING YES is only valid...")
			write("DEL b", "FLUSHDB")
			w.receives(">[invalidate [c]]")

			w = open("BCAST PREFIX user:")
			w.expect("GET a", "nil")
			write("SET a 1", "SET user:1 1", "SET user:1 2")
			w.receives(">[invalidate [user:1]]")
			w.receives(">[invalidate [user:1]]")
			w.Close()
		}
		// A script counts as a read of the keys that it declares.
		w := openWire(t, addrs[2], "HELLO 3", "CLIENT TRACKING ON", "SELECT 1")
		w.expect(`EVAL_RO "return redis.call('get', KEYS[1])" 1 scripted`, "nil")
		openWire(t, addrs[1], "SELECT 1", "SET scripted 1")
		w.receives(">[invalidate [scripted]]")

		openWire(t, addrs[0]).expect("CLIENT TRACKING ON", "-ERR CLIENT TRACKING needs RESP3...", "CLIENT TRACKING ON REDIRECT 1", "-ERR CLIENT TRACKING does not support...")
	})
}

// A client that caches a key while another agent changes it is never left with a stale
// value. That requires each invalidation to follow the reply that it invalidates.
func TestTrackingLeavesNoStaleValue(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, at []*wire, _ []address) {
		const last = 100
		at[0].expect("SET k 0", "OK")
		var running sync.WaitGroup
		defer running.Wait()
		running.Go(func() {
			for range last {
				at[0].do("INCR k")
			}
		})
		for _, w := range at[1:] {
			running.Go(func() {
				w.expect("HELLO 3", "[server...", "CLIENT TRACKING ON", "OK")
				// The second read keeps the first reply in the buffer while the key changes.
				for cached := ""; cached != strconv.Itoa(last); {
					if cached = w.do("GET k\r\nEXISTS other"); strings.HasPrefix(cached, ">") {
						t.Error("an invalidation overtook its reply")
						return
					}
					if w.receives("0"); cached != strconv.Itoa(last) && w.read() != ">[invalidate [k]]" {
						t.Errorf("the cached value %s was not invalidated", cached)
						return
					}
				}
			})
		}
	})
}
