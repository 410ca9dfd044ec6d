package redis_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/redis"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

const scriptKeyspace = "scripts"

// serveScripts creates a strong keyspace, and returns a client at each of the machines.
func serveScripts(t *testing.T, c *nodetest.Cluster, voters int, machines ...*nodetest.Machine) (clients []*goredis.Client) {
	c.CreateStrong(scriptKeyspace, voters)
	for _, m := range machines {
		clients = append(clients, dial(t, serve(t, m, redis.Options{Keyspace: scriptKeyspace})))
	}
	return clients
}

// wantReply checks a reply as fmt prints it. If want starts with "!", the rest must be
// part of an error.
func wantReply(t *testing.T, c doer, want string, args ...any) {
	t.Helper()
	got, err := c.Do(t.Context(), args...).Result()
	if errors.Is(err, goredis.Nil) {
		err = nil
	}
	if part, fails := strings.CutPrefix(want, "!"); fails && (err == nil || !strings.Contains(err.Error(), part)) || !fails && (err != nil || fmt.Sprint(got) != want) {
		t.Errorf("%.200v: got %.200v, %v; want %s", args, got, err, want)
	}
}

func TestScripts(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		clients := serveScripts(t, c, 1, c.Form(nodetest.Shape{Servers: 1, Agents: 1})...)
		server, agent := clients[0], clients[1]

		// Effects and errors.
		wantReply(t, agent, "[OK 3 5000]", "EVAL", `return {redis.call("SET", KEYS[1], 1, "PX", 5000), redis.call("INCRBY", KEYS[1], ARGV[1]), redis.call("PTTL", KEYS[1])}`, 1, "a", 2)
		time.Sleep(time.Second)
		wantReply(t, agent, "4", "EVAL", `return redis.call("INCR", "a")`, 0)
		wantReply(t, server, "4", "TTL", "a")
		wantReply(t, agent, "!not an integer", "EVAL", `redis.call("SET", "b", "text") return redis.call("INCR", "b")`, 0)
		wantReply(t, server, "text", "GET", "b") // as in Redis, an error does not undo earlier writes
		wantReply(t, agent, "[[a c] 2 0]", "EVAL", `redis.call("DEL", "b") redis.call("SET", "c", 1) local keys = redis.call("KEYS", "*") return {keys, redis.call("DEL", unpack(keys)), redis.call("DBSIZE")}`, 0)
		wantReply(t, agent, "600", "EVAL", `for i = 1, 600 do redis.call("SET", "many" .. i, i) end return redis.call("DBSIZE")`, 0)
		wantReply(t, agent, "600", "EVAL_RO", `return #redis.call("KEYS", "many*")`, 0)
		wantReply(t, agent, "!not allowed from read-only", "EVAL_RO", `return redis.call("SET", "a", 1)`, 0)
		wantReply(t, agent, "!not allowed from read-only", "EVAL", "#!lua flags=no-writes\nreturn redis.call('DEL', 'a')", 0)
		wantReply(t, agent, "!unknown command", "EVAL", `return redis.call("EVAL", "return 1", 0)`, 0)
		wantReply(t, agent, "!Error compiling script", "EVAL", `return (`, 0)
		wantReply(t, agent, "!greater than number of args", "EVAL", `return 1`, 2, "a")
		wantReply(t, agent, "!negative", "EVAL", `return 1`, -1)

		wantReply(t, agent, "a  b", "EVAL", `return redis.status_reply("a\r\nb")`, 0)

		// Limits.
		wantReply(t, agent, "1", "EVAL", `for i = 1, 500000 do end return redis.call("INCR", KEYS[1])`, 1, "slow")
		wantReply(t, agent, "!has changed nothing", "EVAL", `redis.call("INCR", KEYS[1]) return ("x"):rep(1e9)`, 1, "slow")
		wantReply(t, agent, "!too large", "EVAL", `redis.call("INCR", KEYS[1]) redis.call("MSET", "x", ("x"):rep(1e6), "y", ("y"):rep(1e6))`, 1, "slow")
		wantReply(t, server, "1", "GET", "slow")

		// The cache is shared through the leader.
		digest := server.ScriptLoad(t.Context(), "return ARGV[1]").Val()
		wantReply(t, agent, "hello", "EVALSHA", strings.ToUpper(digest), 0, "hello")
		wantReply(t, agent, "[1 0]", "SCRIPT", "EXISTS", digest, "nonsense")
		wantReply(t, agent, "OK", "SCRIPT", "FLUSH")
		wantReply(t, agent, "!NOSCRIPT", "EVALSHA_RO", digest, 0)
		wantReply(t, agent, "!NOTBUSY", "SCRIPT", "KILL")

		// MULTI and WATCH.
		conn := agent.Conn()
		defer conn.Close()
		transaction := func(want string, between func()) {
			t.Helper()
			wantReply(t, conn, "OK", "WATCH", "watched")
			between()
			wantReply(t, conn, "OK", "MULTI")
			wantReply(t, conn, "QUEUED", "SET", "m", 10)
			wantReply(t, conn, "QUEUED", "EVAL", `return redis.call("INCR", KEYS[1])`, 1, "m")
			wantReply(t, conn, "QUEUED", "EVAL", `redis.call("DEL", KEYS[1]) return ("x"):rep(1e9)`, 1, "m")
			wantReply(t, conn, "QUEUED", "EVALSHA", digest, 0)
			wantReply(t, conn, "QUEUED", "INCR", "m")
			got, _ := conn.Do(t.Context(), "EXEC").Slice()
			for i := range got {
				got[i], _, _ = strings.Cut(fmt.Sprint(got[i]), " ")
			}
			if fmt.Sprint(got) != want {
				t.Errorf("EXEC: got %v, want %s", got, want)
			}
		}
		transaction("[]", func() { wantReply(t, server, "OK", "SET", "watched", 1) })
		wantReply(t, server, "0", "EXISTS", "m")
		transaction("[OK 11 ERR NOSCRIPT 12]", func() {})
		wantReply(t, server, "12", "GET", "m")

		wantReply(t, conn, "OK", "SELECT", 1)
		wantReply(t, conn, "!--redis-strong", "EVAL", "return 1", 0)
	})
}

// If unread replies exceed the node's budget, the client that has waited longest is disconnected.
func TestUnreadScriptRepliesAreBounded(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		machines, addrs := formAgents(t, c, nodetest.Shape{Servers: 1})
		clients := []*wire{openWire(t, addrs[0], "SELECT 1", "SET k 1"), openWire(t, addrs[0], "SELECT 1")}
		const size = 8 << 20
		machines[0].Node.SetMaxMemory(4 * size)
		for _, w := range clients {
			fmt.Fprintf(w, "EVAL \"return ('x'):rep(%d)\" 0\r\n", size)
			time.Sleep(time.Second)
		}
		if oldest, newest := clients[0].read(), clients[1].read(); oldest != "-closed" || len(newest) != size {
			t.Errorf("got %.20q and %.20q, want only the newest reply", oldest, newest)
		}
	})
}

// Scripts that read and then write one key, with and without declaring it, are counted
// exactly beside plain increments, while the leader crashes.
func TestScriptsOnHotKeySurviveLeaderCrash(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		machines := c.Form(nodetest.Shape{Servers: 3, Agents: 1})
		c.CreateStrong(scriptKeyspace, 3)
		reply, err := machines[0].Node.API().Call(t.Context(), &client.Call{Op: client.OpStrongInfo, Keyspace: scriptKeyspace})
		if err != nil {
			t.Fatal(err)
		}
		at := slices.IndexFunc(machines, func(m *nodetest.Machine) bool { return m.Name() == reply.Document.(client.StrongInfo).Leader })
		leader := machines[at]
		var clients []*goredis.Client
		for _, m := range slices.Delete(machines, at, at+1) {
			clients = append(clients, dial(t, serve(t, m, redis.Options{Keyspace: scriptKeyspace})))
		}

		const workers, rounds = 50, 6
		const increment = `local n = (redis.call("GET", "hot") or 0) + 1 redis.call("SET", "hot", n) return n`
		commands := [][]any{{"EVAL", increment, 1, "hot"}, {"INCR", "hot"}, {"EVAL", increment, 1, "hot"}, {"EVAL", increment, 0}}
		counts := make(chan int64, workers*rounds)
		var wg sync.WaitGroup
		for w := range workers {
			wg.Go(func() {
				for range rounds {
					n, err := clients[w%len(clients)].Do(t.Context(), commands[w%len(commands)]...).Int64()
					if err != nil {
						t.Error(err)
					}
					counts <- n
				}
			})
		}
		var got []int64
		for len(got) < cap(counts) {
			if got = append(got, <-counts); len(got) == cap(counts)/2 {
				leader.Crash()
			}
		}
		wg.Wait()
		slices.Sort(got)
		for i, n := range got {
			if n != int64(i+1) {
				t.Fatalf("the counts are not 1 to %d: %v", len(got), got)
			}
		}
		wantReply(t, clients[0], fmt.Sprint(len(got)), "GET", "hot")
	})
}

// A script that reads undeclared keys one at a time never sees half of another script.
func TestScriptsReadOneSnapshot(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		clients := serveScripts(t, c, 1, c.Form(nodetest.Shape{Servers: 1, Agents: 1})...)
		server, agent := clients[0], clients[1]
		c.Net.SetDelay(testnet.Route{}, 10*time.Millisecond) // several writes fall between two reads of the agent
		var wg sync.WaitGroup
		wg.Go(func() {
			for range 100 {
				wantReply(t, server, "0", "EVAL", `return redis.call("INCR", KEYS[1]) + redis.call("DECR", KEYS[2])`, 2, "x", "y")
				time.Sleep(5 * time.Millisecond)
			}
		})
		for range 10 {
			wantReply(t, agent, "0", "EVAL_RO", `return (redis.call("GET", "x") or 0) + (redis.call("GET", "y") or 0)`, 0)
		}
		wg.Wait()
	})
}

func TestScriptsHaveCallersPermissions(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Servers: 1, Secured: true})[0]
		c.CreateStrong(scriptKeyspace, 1)
		addr := serve(t, m, redis.Options{Keyspace: scriptKeyspace})
		login := func(name string, change client.AccessChange) *goredis.Client {
			token := newToken(t, m, name, change)
			return dial(t, addr, func(o *goredis.Options) { o.Password = token })
		}
		owner := login("owner", client.AccessChange{Read: []string{"scripts"}, Write: []string{"scripts"}})
		app := login("app", client.AccessChange{Read: []string{"scripts/app/", "scripts/config"}, Write: []string{"scripts/app/", "scripts/inbox"}})
		wantReply(t, owner, "OK", "MSET", "secret", "s", "config", "c")

		wantReply(t, app, "OK", "EVAL", `redis.call("TIME") return redis.call("SET", "app/a", redis.call("GET", "config"))`, 0)
		wantReply(t, app, "[app/a]", "EVAL", `return redis.call("KEYS", "app/*")`, 0)
		for _, command := range []string{`"GET", "secret"`, `"MGET", "app/a", "secret"`, `"DEL", "config"`, `"SET", "inbox", 1`, `"KEYS", "*"`, `"FLUSHDB"`} {
			wantReply(t, app, "!NOPERM", "EVAL", "return redis.call("+command+")", 0)
		}
		wantReply(t, app, "!NOPERM", "EVAL", "return 1", 1, "secret")
		wantReply(t, app, "!NOPERM", "SCRIPT", "FLUSH")
		wantReply(t, login("other", client.AccessChange{Read: []string{"other"}}), "!NOPERM", "EVAL", "denied before it is compiled", 0)
		wantReply(t, dial(t, addr, func(o *goredis.Options) { o.Protocol = 2 }), "!NOAUTH", "EVAL", "return 1", 0)

		// A block applies nothing if one of its commands is denied, even within a script.
		conn := app.Conn()
		defer conn.Close()
		for _, credit := range [][]any{{"INCR", "config"}, {"EVAL", `return redis.call("INCR", "config")`, 0}} {
			wantReply(t, conn, "OK", "MULTI")
			wantReply(t, conn, "QUEUED", "DECR", "app/balance")
			wantReply(t, conn, "QUEUED", credit...)
			wantReply(t, conn, "QUEUED", "EVAL", "return 1", 0)
			wantReply(t, conn, "!NOPERM", "EXEC")
			wantReply(t, owner, "0", "EXISTS", "app/balance")
		}

		// Concurrent scripts on one key keep their own permissions.
		var wg sync.WaitGroup
		for range 10 {
			const source = `redis.call("INCR", KEYS[1]) return redis.call("GET", "secret")`
			wg.Go(func() { wantReply(t, owner, "s", "EVAL", source, 1, "app/n") })
			wg.Go(func() { wantReply(t, app, "!NOPERM", "EVAL", source, 1, "app/n") })
		}
		wg.Wait()
		wantReply(t, owner, "[s c c 20]", "MGET", "secret", "config", "app/a", "app/n")
	})
}

// refusedStatements work in Redis, and not in meshkv. The key "full" must have 1 MB.
var refusedStatements = []string{
	`redis.call("SADD", "s", "a")`, `redis.pcall("HMGET", "h", "f")`, `redis.pcall("JSON.GET", "j")`,
	`redis.pcall("SET", "a", "2", "IFEQ", "1")`, `redis.pcall("GET", "")`, `redis.pcall("APPEND", "full", ("x"):rep(6e5))`,
	`redis.pcall("SET", "a", ("x"):rep(2e6))`, `redis.setresp(3)`, `redis.set_repl(3)`, `cjson.encode_sparse_array(true)`,
	`cmsgpack.pack(1)`, `struct.pack("b", 1)`, `os.clock()`, `coroutine.running()`, `load()`, `loadstring("")`, `collectgarbage()`,
}

// A script is not written for errors that Redis does not have.
func TestRefusalStopsScript(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		r := serveScripts(t, c, 1, c.Form(nodetest.Shape{Servers: 1})...)[0]
		wantReply(t, r, "OK", "EVAL", `return redis.call("SET", "full", ("x"):rep(1e6))`, 0)
		for _, statement := range refusedStatements {
			for _, form := range []string{"%s", "pcall(function() %s end)", "xpcall(function() %s end, function() end)"} {
				wantReply(t, r, "!the script was stopped, and has changed nothing", "EVAL", `redis.call("INCR", "n") `+fmt.Sprintf(form, statement), 0)
			}
		}
		wantReply(t, r, "0", "EXISTS", "n")
		wantReply(t, r, "!--redis-lenient-scripts", "EVAL", `pcall(redis.setresp, 3)`, 0)

		// Errors that Redis has too can be caught, and a script can test for a function.
		wantReply(t, r, "1", "EVAL", `redis.pcall("BOGUS") redis.pcall("MULTI") redis.pcall("GET") if redis.set_repl then redis.set_repl(3) end return redis.call("INCR", "n")`, 0)
		// A condition that does not hold is no refusal.
		wantReply(t, r, "0", "EVAL", `return redis.call("MSETNX", "n", "2", "other", "2")`, 0)
	})
}

func TestLenientScriptCatchesRefusal(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Servers: 1})[0]
		c.CreateStrong(scriptKeyspace, 1)
		r := dial(t, serve(t, m, redis.Options{Keyspace: scriptKeyspace, LenientScripts: true}))
		wantReply(t, r, "OK", "EVAL", `return redis.call("SET", "full", ("x"):rep(1e6))`, 0)
		for i, statement := range refusedStatements {
			source := `local ok, reply = pcall(function() return ` + statement + ` end) assert(not ok or reply.err) return redis.call("INCR", "n")`
			wantReply(t, r, fmt.Sprint(i+1), "EVAL", source, 0)
		}
		wantReply(t, r, "!nonexistent global variable 'cmsgpack'", "EVAL", `redis.call("SET", "n", "kept") cmsgpack.pack(1)`, 0)
		wantReply(t, r, "!It has changed nothing", "EVAL", `redis.call("DEL", "n") pcall(string.rep, "x", 1e9)`, 0)
		wantReply(t, r, "kept", "GET", "n")
	})
}

// Repairs recognize a lock by its LockIndex, so a script that renews it with SET must keep that.
func TestScriptRenewsLock(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Servers: 1})[0]
		r := serveScripts(t, c, 1, m)[0]
		wantReply(t, r, "OK", "SET", "lock", "owner", "NX", "PX", 30000)
		for _, step := range []struct {
			value  string
			isLock bool
		}{{"owner", true}, {"data", false}} {
			wantReply(t, r, "OK", "EVAL", `return redis.call("SET", KEYS[1], ARGV[1], "PX", 30000)`, 1, "lock", step.value)
			call := &client.StrongCall{Kind: client.CallTxn, Txn: &client.Txn{Then: []client.TxnOp{{Get: &client.TxnGet{Key: "lock"}}}}}
			got, err := m.Client(nil).StrongCall(t.Context(), scriptKeyspace, call)
			if err != nil {
				t.Fatal(err)
			}
			if e := got.Txn.Results[0].Entries[0]; (e.LockIndex != 0) != step.isLock {
				t.Errorf("after SET of %q, the LockIndex is %d; want a lock: %v", step.value, e.LockIndex, step.isLock)
			}
		}
	})
}
