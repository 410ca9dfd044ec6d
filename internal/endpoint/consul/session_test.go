package consul

import (
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// unknownSession is a valid session ID that no test creates.
var unknownSession = formatSessionID(1 << 60)

func TestSessionIDs(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		id := client.SessionID(rapid.Uint64Min(1).Draw(t, "id"))
		uuid := formatSessionID(id)
		if got, ok := parseSessionID(uuid); !ok || got != id || len(uuid) != 36 {
			t.Fatalf("%d is %s, which parses as %d, %v", id, uuid, got, ok)
		}
		if got, ok := parseSessionID("1" + uuid[1:]); ok {
			t.Fatalf("a foreign ID parses as %d", got)
		}
	})
}

func TestLocks(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, _ *nodetest.Cluster, s1, a1, a2 *agent) {
		first, second := a1.session(`{"Name":"first","LockDelay":5}`), a2.session(`{"behavior":"delete","lockdelay":"0.001s","checks":[]}`)
		a2.expect("GET session/info/"+first, `200 [{"ID":"`+first+`","Name":"first","Node":"a1","LockDelay":5000000000,"Behavior":"release","TTL":"","Checks":["serfHealth"]...`)
		s1.expect("GET session/list", "200 [..."+first+"..."+second+"...]")
		s1.expect("GET session/node/a2", `200 [{"ID":"`+second+`"..."Behavior":"delete","TTL":"","Checks":[]...`)

		a1.expect("PUT kv/lock?acquire="+first+" 1", "200 true")
		a1.expect("PUT kv/lock?acquire="+first+" 2", "200 true")
		a2.expect("PUT kv/lock?acquire="+second, "200 false")
		a2.expect("PUT kv/lock?release="+second, "200 false")
		a2.expect("GET kv/lock", `200 [{"LockIndex":1,..."Session":"`+first+`"...`)
		for _, id := range []string{unknownSession, "adf4238a-882b-9ddc-4a9d-5b6758e4159e", "x"} {
			a2.expect("PUT kv/other?acquire="+id, "500 invalid session...")
			a2.expect("PUT kv/lock?release="+id, "200 false")
			a2.expect("PUT session/renew/"+id, "404 ...not found...")
			a2.expect("GET session/info/"+id, "200 []")
			a2.expect("PUT session/destroy/"+id, "200 true")
		}

		// A release writes the value, and starts no lock delay.
		a1.expect("PUT kv/lock?release="+first+" free", "200 true")
		a2.expect("GET kv/lock", `200 ..."Value":"ZnJlZQ==","CreateIndex"...`)
		a1.expect("PUT kv/lock?acquire="+first, "200 true")
		a2.expect("PUT kv/lock overwritten", "200 true")
		a2.expect("GET kv/lock", `200 ..."Session":"`+first+`"...`)

		key, info, list := a2.block("kv/lock?"), a2.block("session/info/"+first+"?"), s1.block("session/list?")
		a2.expect("PUT session/destroy/"+first, "200 true")
		a2.woken(key, time.Second, `200 ..."Value":"b3ZlcndyaXR0ZW4=","CreateIndex"...`)
		a2.woken(info, 2*sessionPollInterval, "200 []")
		a2.woken(list, 2*sessionPollInterval, `200 [{"ID":"`+second+`"...`)
		a2.expect("PUT kv/lock?acquire="+second, "200 false")
		nodetest.Settle(6 * time.Second)
		a2.expect("PUT kv/lock?acquire="+second, "200 true")
		a1.expect("PUT session/destroy/"+second, "200 true")
		a2.expect("GET kv/lock", "404")
	})
}

// If an agent is cut off, its client must learn that it has lost a lock before a client
// elsewhere can acquire the lock, even without a lock delay.
func TestCutOffHolderIsWarnedFirst(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, c *nodetest.Cluster, _, a1, a2 *agent) {
		holder, next := a1.session(`{"LockDelay":"0s"}`), a2.session("")
		a1.expect("PUT kv/lock?acquire="+holder, "200 true")
		monitor := a1.block("kv/lock?consistent")
		c.Net.Isolate("a1")
		a1.woken(monitor, time.Minute, "500 ...")
		a2.expect("PUT kv/lock?acquire="+next, "200 false")
		a2.await("PUT kv/lock?acquire="+next, "200 true")

		c.Net.Heal()
		a1.await("PUT kv/lock?acquire="+holder, "500 invalid session...")
		a1.expect("GET kv/lock", `200 ..."Session":"`+next+`"...`)
	})
}

func TestSessionLifetimes(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, _ *nodetest.Cluster, s1, a1, a2 *agent) {
		alive := func(id string, want bool) {
			t.Helper()
			if got := s1.expect("GET session/info/"+id, "200 ...").body != "[]"; got != want {
				t.Fatalf("session %s: alive is %v, want %v", id, got, want)
			}
		}
		withTTL, withNode, forever := a1.session(`{"TTL":"10.0s"}`), a1.session(""), a1.session(`{"NodeChecks":[]}`)
		a2.session(`{"TTL":"24h"}`)
		nodetest.Settle(19 * time.Second)
		a2.expect("PUT session/renew/"+withTTL, `200 [..."TTL":"10.0s"...]`)
		nodetest.Settle(19 * time.Second)
		alive(withTTL, true)
		nodetest.Settle(3 * time.Second)
		alive(withTTL, false)

		// A session without a TTL survives a restart of its agent, but not its death.
		a1.crash()
		a1.start()
		nodetest.Settle(2 * keptSessionTTL)
		alive(withNode, true)
		a1.crash()
		nodetest.Settle(keptSessionTTL + 2*time.Second)
		alive(withNode, false)
		alive(forever, true)
	})
}

// onBoundAgents is like onThreeAgents, with a NodeTimeout at a1.
func onBoundAgents(t *testing.T, test func(t *testing.T, c *nodetest.Cluster, a1, a2 *agent)) {
	onThreeAgents(t, func(t *testing.T, c *nodetest.Cluster, _, a1, a2 *agent) {
		a1.nodeTimeout = MinNodeTimeout
		a1.crash()
		a1.start()
		a1.await("PUT kv/ready", "200 true")
		test(t, c, a1, a2)
	})
}

func TestNodeTimeout(t *testing.T) {
	for name, fault := range map[string]func(*nodetest.Cluster, *agent){
		"crash":   func(_ *nodetest.Cluster, a *agent) { a.crash() },
		"isolate": func(c *nodetest.Cluster, _ *agent) { c.Net.Isolate("a1") },
		"deaf": func(c *nodetest.Cluster, _ *agent) {
			c.Net.Block(testnet.Route{From: "s1", To: "a1"})
			c.Net.Block(testnet.Route{From: "a2", To: "a1"})
		},
	} {
		t.Run(name, func(t *testing.T) {
			onBoundAgents(t, func(t *testing.T, c *nodetest.Cluster, a1, a2 *agent) {
				holder, next := a1.session(`{"TTL":"15s","LockDelay":"0s"}`), a2.session("")
				a1.expect("PUT kv/lock?acquire="+holder, "200 true")
				monitor := a1.block("kv/lock?consistent")
				nodetest.Settle(2 * MinNodeTimeout)
				a1.stillBlocked(monitor)

				fault(c, a1)
				start := time.Now()
				a1.woken(monitor, MinNodeTimeout-holderNotice+time.Millisecond, "500 ...")
				nodetest.Settle(holderNotice - time.Millisecond)
				if name != "crash" {
					a2.expect("PUT kv/lock?acquire="+next, "200 false")
				}
				a2.await("PUT kv/lock?acquire="+next, "200 true")
				if took := time.Since(start); name != "deaf" && took > MinNodeTimeout+time.Second {
					t.Errorf("the lock was free after %s", took)
				}
				if c.Net.Heal(); name != "crash" {
					a1.await("GET kv/lock?consistent", `200 ..."Session":"`+next+`"...`)
				}
			})
		})
	}
}

// A session that ends with its agent still has its TTL, which a client can renew at any agent.
func TestNodeTimeoutKeepsTTL(t *testing.T) {
	onBoundAgents(t, func(t *testing.T, _ *nodetest.Cluster, a1, a2 *agent) {
		withTTL, withoutTTL, withoutCheck := a1.session(`{"TTL":"5s"}`), a1.session(""), a1.session(`{"TTL":"1h","Checks":[]}`)
		if all := decode[[]sessionJSON](t, a2.expect("GET session/list", "200 ...")); len(all) != 3 {
			t.Errorf("sessions: %+v", all)
		}
		nodetest.Settle(9 * time.Second)
		a2.expect("PUT session/renew/"+withTTL, `200 [..."TTL":"5s"...]`)
		a1.crash()
		a1.start()
		nodetest.Settle(9 * time.Second)
		a2.expect("GET session/info/"+withTTL, "200 [{...")
		nodetest.Settle(3 * time.Second)
		a2.expect("GET session/info/"+withTTL, "200 []")
		a2.expect("GET session/info/"+withoutTTL, "200 [{...")
		a1.crash()
		nodetest.Settle(MinNodeTimeout + time.Second)
		a2.expect("GET session/info/"+withoutTTL, "200 []")
		a2.expect("GET session/info/"+withoutCheck, "200 [{...")
	})
}
