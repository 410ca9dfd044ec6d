package consul

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/endpoint/strongkv"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

func TestKV(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, _ *nodetest.Cluster, s1, a1, a2 *agent) {
		missing := a1.expect("GET kv/a", "404")
		if missing.index() != "1" || missing.header.Get("X-Consul-LastContact") != "0" || missing.header.Get("X-Consul-KnownLeader") != "true" {
			t.Errorf("headers of a missing key: %v", missing.header)
		}
		a1.expect("GET kv/?keys", "200 []")
		a1.expect("PUT kv/a?flags=18446744073709551615&wait=1s one", "200 true")
		a2.expect("GET kv/a", `200 [{"LockIndex":0,"Key":"a","Flags":18446744073709551615,"Value":"b25l","CreateIndex":2,"ModifyIndex":2}]`)
		a2.expect("PUT kv/a?cas=0 two", "200 false")
		a2.expect("PUT kv/a?cas=2", "200 true")
		s1.expect("GET kv/a?unknown=1", `200 [{"LockIndex":0,"Key":"a","Flags":0,"Value":null,"CreateIndex":2,"ModifyIndex":3}]`)
		s1.expect("GET kv/a?pretty", "200 [\n    {\n...")

		for _, key := range []string{"dir%2Fb", "dir/c/1", "dir/c/2", "dir/../d", "direct"} {
			a1.expect("PUT kv/"+key+" <html>", "200 true")
		}
		a2.expect("GET kv/dir?keys", `200 ["dir/../d","dir/b","dir/c/1","dir/c/2","direct"]`)
		a2.expect("GET kv/dir/?keys&separator=/", `200 ["dir/../","dir/b","dir/c/"]`)
		a2.expect("GET kv/dir/c?recurse=false", `200 [...dir/c/1...dir/c/2...]`)
		a2.expect("GET kv/none?keys", "404")
		if h := a2.expect("GET kv/dir/b?raw", "200 <html>").header; h.Get("Content-Type") != "text/plain" || h.Get("X-Content-Type-Options") != "nosniff" {
			t.Errorf("a browser could render a raw value: %v", h)
		}
		if to := a2.expect("GET kv//dir///b?raw", "301").header.Get("Location"); to != "/v1/kv/dir/b?raw" {
			t.Errorf("redirected to %s", to)
		}
		a2.expect("PUT kv//a", "308")
		a2.expect("DELETE kv/dir//?recurse", "400 ...repeated slashes...")

		a1.expect("DELETE kv/a?cas=0", "200 false")
		a1.expect("DELETE kv/none?cas=9", "200 true")
		a1.expect("DELETE kv/dir/?recurse", "200 true")
		a2.expect("GET kv/?keys", `200 ["a","direct"]`)
		a1.expect("DELETE kv/?recurse", "200 true")

		// A listing that spans several pages.
		for i := range 6 {
			a1.expect(fmt.Sprint("PUT kv/big/", i, " ", strings.Repeat("x", maxValue)), "200 true")
		}
		if n := len(decode[[]entryJSON](t, a2.expect("GET kv/big?recurse", "200 ..."))); n != 6 {
			t.Errorf("listed %d large keys, want 6", n)
		}
	})
}

func TestTxn(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, _ *nodetest.Cluster, s1, a1, a2 *agent) {
		txn := func(ops ...string) string {
			return `PUT txn [{"KV":{` + strings.Join(ops, `},"Node":null,"Service":null},{"KV":{`) + `}}]`
		}
		const a = `{"KV":{"LockIndex":0,"Key":"a","Flags":%d,"Value":%s,"CreateIndex":2,"ModifyIndex":2}}`
		a1.expect(txn(`"Verb":"check-not-exists","Key":"a"`, `"verb":"set","key":"a","value":"MQ=="`, `"Verb":"set","Key":"a","Value":"Mg==","Flags":7`,
			`"Verb":"get","Key":"a"`, `"Verb":"delete","Key":"b"`),
			fmt.Sprintf(`200 {"Results":[`+a+","+a+","+a+`],"Errors":null}`, 0, "null", 7, "null", 7, `"Mg=="`))

		a2.expect(txn(`"Verb":"delete-tree","Key":""`, `"Verb":"get","Key":"a"`, `"Verb":"cas","Key":"b","Index":5`),
			`409 {"Results":null,"Errors":[{"OpIndex":1,"What":"key \"a\" doesn't exist"},{"OpIndex":2,"What":"index is stale...`)
		s1.expect("GET kv/a?raw", "200 2")
		a2.expect(txn(`"Verb":"check-index","Key":"b","Index":0`), `409 ...`)
		a2.expect(txn(`"Verb":"check-index","Key":"a","Index":2`, `"Verb":"get-tree","Key":""`), `200 ..."Value":null..."Value":"Mg=="...`)

		held := `,"Key":"lock","Session":"` + a1.session("") + `"`
		a1.expect(txn(`"Verb":"lock"`+held, `"Verb":"check-session"`+held), `200 ..."LockIndex":1..."Session":...`)
		a2.expect(txn(`"Verb":"unlock"`+held, `"Verb":"check-session"`+held), `409 ..."OpIndex":1...`)
		a2.expect(txn(`"Verb":"delete-cas","Key":"a","Index":2`, `"Verb":"lock","Key":"x","Session":"foreign"`), `409 ..."OpIndex":1,"What":"invalid session...`)
		a2.expect(txn(`"Verb":"delete-cas","Key":"a","Index":2`), `200 {"Results":[],"Errors":null}`)

		gets := slices.Repeat([]string{`"Verb":"get","Key":"lock"`}, maxTxnOps+1)
		a1.expect(txn(gets[1:]...), "200 ...")
		a1.expect(txn(gets...), "413 ...")
		a1.expect(txn(`"Verb":"set","Key":"a","Value":"`+strings.Repeat("AAAA", maxValue/3+1)+`"`), "413 ...too large...")
		a1.expect(txn(`"Verb":"add","Key":"a"`), `400 operation 0: unknown verb "add"...`)
		a1.expect(txn(`"Verb":"set","Key":"a","Value":"not base64"`), "400 ...Value: illegal base64...")
		a1.expect(`PUT txn [{"Node":{"Verb":"get"}}]`, "400 ...only KV operations...")
		a1.expect(`PUT txn [{}]`, "400 operation 0 is empty...")
	})
}

// Random writes at three agents are compared with a map. After each write, every query is
// repeated with the index of its previous result. It must return the model's state, at
// once and with a new index if that state has changed, and otherwise after its wait.
func TestBlockingKVAgainstModel(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, _ *nodetest.Cluster, s1, a1, a2 *agent) {
		const wait = 200 * time.Millisecond
		rng, agents, keys := rand.New(rand.NewPCG(1, 2)), []*agent{s1, a1, a2}, []string{"a", "d/1", "d/2", "e"}
		model := make(map[string]string) // every value is unique
		type query struct{ path, prefix, index, state string }
		queries := []*query{{path: "a?", prefix: "a"}, {path: "d/1?stale", prefix: "d/1"}, {path: "d/?recurse&consistent", prefix: "d/"}, {path: "d/?recurse&stale", prefix: "d/"}}
		for step := range tier.Size(40, 2000) {
			switch a, key := agents[rng.IntN(3)], keys[rng.IntN(len(keys))]; rng.IntN(5) {
			case 0:
				a.expect("DELETE kv/d/?recurse", "200 true")
				maps.DeleteFunc(model, func(key, _ string) bool { return key[0] == 'd' })
			case 1:
				a.expect("DELETE kv/"+key, "200 true")
				delete(model, key)
			case 2:
				absent := model[key] == ""
				if a.expect(fmt.Sprint("PUT kv/", key, "?cas=0 ", step), fmt.Sprint("200 ", absent)); absent {
					model[key] = strconv.Itoa(step)
				}
			default:
				a.expect(fmt.Sprint("PUT kv/", key, " ", step), "200 true")
				model[key] = strconv.Itoa(step)
			}
			nodetest.Settle(50 * time.Millisecond) // for the stale queries
			for _, q := range queries {
				var want, got string
				for _, key := range keys {
					if strings.HasPrefix(key, q.prefix) && model[key] != "" {
						want += key + "=" + model[key] + " "
					}
				}
				r := agents[rng.IntN(3)].expect(fmt.Sprintf("GET kv/%s&wait=%s&index=%s", q.path, wait, q.index), "...")
				if r.status != 404 {
					for _, e := range decode[[]entryJSON](t, r) {
						got += e.Key + "=" + string(e.Value) + " "
						if e.Key == q.prefix && r.index() != strconv.FormatUint(e.ModifyIndex, 10) {
							t.Fatalf("step %d: %s has the index %s: %s", step, q.path, r.index(), r.body)
						}
					}
				}
				changed := want != q.state || step == 0
				if got != want || changed != (r.index() != q.index) || changed != (r.took < wait) {
					t.Fatalf("step %d: %+v returned %q with index %s after %v, want %q", step, *q, got, r.index(), r.took, want)
				}
				q.index, q.state = r.index(), want
			}
		}
	})
}

func TestBlockingKV(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, c *nodetest.Cluster, s1, a1, a2 *agent) {
		const atOnce = 20 * time.Millisecond
		for _, a := range []*agent{s1, a2} {
			key, list := a.block("kv/d/a?"), a.block("kv/d/?recurse&stale")
			a1.expect("PUT kv/other x", "200 true")
			a.stillBlocked(key)
			a.stillBlocked(list)
			a1.expect("PUT kv/d/a x", "200 true")
			a.woken(key, atOnce, "200 ...")
			a.woken(list, atOnce, "200 ...")
			key = a.block("kv/d/a?consistent")
			a1.expect("DELETE kv/d/a", "200 true")
			a.woken(key, atOnce, "404")
		}
		if r := a2.expect("GET kv/other?index=999999", "200 ..."); r.took > atOnce {
			t.Errorf("an index from the future blocked for %v", r.took)
		}

		// The holder of a lock must notice that it is cut off before its session expires.
		monitor, plain := a1.block("kv/other?consistent"), a1.block("kv/other?stale")
		c.Net.Isolate("a1")
		a1.woken(monitor, confirmInterval+eventsTimeout+strongkv.QuorumTimeout, "500 ...'meshkv doctor' shows which servers are down")
		a1.stop()
		a1.woken(plain, atOnce, "500 draining...")
	})
}

func TestStaleReadsWithoutServers(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, _ *nodetest.Cluster, s1, a1, a2 *agent) {
		a1.expect("PUT kv/d/a?flags=3 one", "200 true")
		a2.await("GET kv/d/a?stale&raw", "200 one")
		nodetest.Settle(5 * time.Second)
		s1.crash()
		nodetest.Settle(30 * time.Second)
		for range 2 { // a start rewrites the replica's file
			a1.crash()
			a1.start()
			nodetest.Settle(time.Second)
		}
		for _, a := range []*agent{a1, a2} {
			r := a.expect("GET kv/d/?recurse&stale", `200 ..."Flags":3,"Value":"b25l"...`)
			if age, _ := strconv.Atoi(r.header.Get("X-Consul-LastContact")); age < 25_000 || age > 60_000 || r.header.Get("X-Consul-KnownLeader") != "false" {
				t.Errorf("%s: headers of a stale read: %v", a.Name(), r.header)
			}
		}
		a2.expect("GET kv/none?stale", "404")
		a2.expect(`PUT txn?stale [{"KV":{"Verb":"get","Key":"d/a"}}]`, `200 ..."Value":"b25l"...`)
		a2.expect("GET kv/d/a", "500 ...")
		a2.expect("PUT kv/d/a two", "500 ...")

		query := a2.block("kv/d/?recurse&stale")
		s1.start()
		a1.await("PUT kv/d/a two", "200 true")
		a2.woken(query, time.Minute, `200 ..."Value":"dHdv"...`)
	})
}

func TestAgeAtARestartedServer(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		servers := startAgents(t, c, nodetest.Shape{Servers: 3})
		servers[0].await("PUT kv/a one", "200 true")
		nodetest.Settle(5 * time.Second)
		for _, s := range servers {
			s.crash()
		}
		nodetest.Settle(time.Hour)
		servers[0].start()
		servers[0].await("GET kv/a?stale&raw", "200 one")
		header := servers[0].do("GET kv/a?stale").header.Get("X-Consul-LastContact")
		if age, _ := time.ParseDuration(header + "ms"); age < time.Hour || age > time.Hour+5*time.Minute {
			t.Errorf("the last contact was %v ago, want about an hour", age)
		}
	})
}

// A listing skips most keys of a large folder, but none of the names around it.
func TestListLargeFolders(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		a := startAgents(t, c, nodetest.Shape{Servers: 1})[0]
		var want []string
		for _, name := range []string{"a", "b/", "b0", "c/", "d", "e/"} {
			want = append(want, "dir/"+name)
			if !strings.HasSuffix(name, "/") {
				a.await("PUT kv/dir/"+name+" v", "200 true")
				continue
			}
			for i := range firstFolderPage + 2 {
				a.expect(fmt.Sprintf("PUT kv/dir/%s%d v", name, i), "200 true")
			}
		}
		a.expect("PUT kv/other v", "200 true")
		a.expect("GET kv/dir/?keys&separator=/", `200 ["`+strings.Join(want, `","`)+`"]`)
		a.expect("GET kv/?keys&separator=/", `200 ["dir/","other"]`)
	})
}
