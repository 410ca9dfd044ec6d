package redis_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/redis"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// Pipelined SETs become one update, and other commands in the pipeline see the SETs
// before them.
func TestPipeline(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		m := cluster.Start(node.Config{Name: "n1"})
		c := dial(t, serve(t, m, redis.Options{}))
		answers, err := c.Pipelined(t.Context(), func(p goredis.Pipeliner) error {
			for i := range 2000 {
				p.Set(t.Context(), fmt.Sprintf("k%d", i%1500), i, 0)
			}
			p.Get(t.Context(), "k7")
			p.SAdd(t.Context(), "set", "x")
			p.Set(t.Context(), "set", "text", 0) // replaces a key of another type
			p.Set(t.Context(), "k7", "last", time.Hour)
			p.Get(t.Context(), "set")
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		if got := answers[2000].(*goredis.StringCmd).Val(); got != "1507" {
			t.Errorf("k7: got %q, want 1507", got)
		}
		if got := answers[2004].(*goredis.StringCmd).Val(); got != "text" {
			t.Errorf("set: got %q, want text", got)
		}
		ks, err := m.Node.Keyspace(t.Context(), "redis")
		if err != nil {
			t.Fatal(err)
		}
		a, err1 := ks.Get(t.Context(), "k8", nil)
		b, err2 := ks.Get(t.Context(), "k9", nil)
		if err := errors.Join(err1, err2); err != nil {
			t.Fatal(err)
		}
		if !a.Modified.Equal(b.Modified) || string(a.Value) != "1508" {
			t.Errorf("got %s at %v and %s at %v, want both written together", a.Value, a.Modified, b.Value, b.Modified)
		}
		if e, err := ks.Get(t.Context(), "k7", nil); err != nil || e.Expires.IsZero() {
			t.Errorf("k7: got %v and %v, want an expiry", e.Expires, err)
		}
	})
}

// Concurrent increments are all counted, and each returns a distinct value.
func TestConcurrentIncrements(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		c := dial(t, serve(t, cluster.Start(node.Config{Name: "n1"}), redis.Options{}))
		if err := c.Set(t.Context(), "n", 100, 0).Err(); err != nil {
			t.Fatal(err)
		}
		got := make(chan int64, 400)
		for range 8 {
			go func() {
				for range 50 {
					got <- c.Incr(context.WithoutCancel(t.Context()), "n").Val()
				}
			}()
		}
		var all []int64
		for range 400 {
			all = append(all, <-got)
		}
		slices.Sort(all)
		for i, n := range all {
			if n != int64(101+i) {
				t.Fatalf("got %v, want 101 to 500, each once", all)
			}
		}
	})
}

// A write that exceeds the rate limit of a keyspace on another node is rejected
// immediately. Retrying it would delay other clients and hide the limit.
func TestRateOfAnotherNode(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		holder := cluster.Start(node.Config{Name: "holder"})
		if _, err := holder.Node.ChangeSettings(t.Context(), "a", client.SettingsChange{Rate: new(int64(1))}); err != nil {
			t.Fatal(err)
		}
		agent := cluster.Start(node.Config{Name: "agent", Join: []string{holder.JoinAddr(false)}, Keyspaces: []string{"b"}})
		c := dial(t, serve(t, agent, redis.Options{Keyspace: "a"}))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for counted := 0; counted < 20; {
			switch err := c.Incr(ctx, "n").Err(); {
			case err == nil:
				counted++
			case strings.Contains(err.Error(), "puts a second"):
				return
			case ctx.Err() != nil:
				t.Fatal(err)
			default: // the agent has not learned of the replica yet
				time.Sleep(10 * time.Millisecond)
			}
		}
		t.Error("no write was rejected; they were delayed instead")
	})
}

// A scan returns each key once, even if it continues on other connections.
func TestScan(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		addr := serve(t, cluster.Start(node.Config{Name: "n1"}), redis.Options{})
		c := dial(t, addr)
		want := make(map[string]bool)
		for i := range 500 {
			key := fmt.Sprintf("user:%d", i)
			want[key] = true
			if err := c.Set(t.Context(), key, i, 0).Err(); err != nil {
				t.Fatal(err)
			}
			c.HSet(t.Context(), "hash", key, i)
		}
		for cursor, first := uint64(0), true; first || cursor != 0; first = false {
			keys, next, err := dial(t, addr).Scan(t.Context(), cursor, "user:*", 100).Result()
			if err != nil {
				t.Fatal(err)
			}
			for _, key := range keys {
				if !want[key] {
					t.Errorf("got %s twice, or unexpectedly", key)
				}
				delete(want, key)
			}
			cursor = next
		}
		if len(want) > 0 {
			t.Errorf("got no %v", want)
		}
		fields := 0
		for range c.HScan(t.Context(), "hash", 0, "", 64).Iterator().Vals(t.Context()) {
			fields++
		}
		if fields != 1000 {
			t.Errorf("got %d fields and values, want 1000", fields)
		}
		if _, _, err := c.Scan(t.Context(), 4711, "*", 10).Result(); err == nil {
			t.Error("an unknown cursor was accepted")
		}
	})
}

func TestNotifications(t *testing.T) {
	for _, version := range []int{2, 3} {
		t.Run(fmt.Sprint("version ", version), func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				c := dial(t, serve(t, cluster.Start(node.Config{Name: "n1"}), redis.Options{}), func(o *goredis.Options) { o.Protocol = version })
				ctx := t.Context()
				if err := c.ConfigSet(ctx, "notify-keyspace-events", "KEA").Err(); err != nil {
					t.Fatal(err)
				}
				sub := c.PSubscribe(ctx, "__keyspace@0__:a*", "__keyevent@0__:del", "__keyevent@*__:expired")
				defer sub.Close()
				for range 3 {
					if _, err := sub.Receive(ctx); err != nil {
						t.Fatal(err)
					}
				}
				if err := errors.Join(c.Set(ctx, "a", 1, 0).Err(), c.Set(ctx, "b", 1, 0).Err(), c.SAdd(ctx, "as", 1).Err(), c.Del(ctx, "b").Err(), c.Set(ctx, "c", 1, 20*time.Millisecond).Err()); err != nil {
					t.Fatal(err)
				}
				want := map[string]bool{"__keyspace@0__:a set": true, "__keyspace@0__:as sadd": true, "__keyevent@0__:del b": true, "__keyevent@0__:expired c": true}
				for len(want) > 0 {
					m, err := sub.ReceiveMessage(ctx)
					if err != nil {
						t.Fatal(err)
					}
					got := m.Channel + " " + m.Payload
					if !want[got] {
						t.Errorf("got %q, want one of %v", got, want)
					}
					delete(want, got)
				}
				if err := c.Subscribe(ctx, "news").Ping(ctx); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// A strong keyspace supports the commands that an eventual one rejects.
func TestStrongKeyspace(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		m := cluster.Start(node.Config{Name: "n1", Server: true, BootstrapServers: []string{"n1"}})
		ctx := t.Context()
		if err := m.Node.CreateKeyspace(ctx, client.KeyspaceSpec{Name: "orders", Mode: "strong", Voters: 1}); err != nil {
			t.Fatal(err)
		}
		addr := serve(t, m, redis.Options{Keyspace: "orders"})
		c := dial(t, addr)
		for _, s := range []step{
			{"SET a 1 NX", "OK", ""}, {"SET a 2 NX", "nil", ""}, {"SET a 2 XX GET", "1", ""}, {"SET b 2 XX", "nil", ""},
			{"SETNX a 3", "0", ""}, {"SETNX c 3", "1", ""}, {"INCRBY a 40", "42", ""}, {"GET a", "42", ""}, {"APPEND a x", "3", ""},
			{"INCR a", "ERR value is not an integer or out of range", ""}, {"INCRBYFLOAT f 1.5", "1.5", ""}, {"GETDEL a", "42x", ""}, {"EXISTS a", "0", ""},
			{"MSET a 1 b 2", "OK", ""}, {"MGET a b none", "[1 2 nil]", ""}, {"EXPIRE a 100", "1", ""}, {"TTL a", "100", ""}, {"INCR a", "2", ""}, {"TTL a", "100", ""},
			{"PERSIST a", "1", ""}, {"TTL a", "-1", ""}, {"DBSIZE", "4", ""}, {"TYPE a", "string", ""}, {"SADD s x", "ERR a set needs an eventual keyspace, and orders is strong: it has strings only", ""},
		} {
			if got, _ := send(ctx, c, s.command); got != s.want {
				t.Errorf("%s: got %q, want %q", s.command, got, s.want)
			}
		}
		add := func(meanwhile func()) error {
			return c.Watch(ctx, func(tx *goredis.Tx) error {
				n, err := tx.Get(ctx, "b").Int()
				if err != nil {
					return err
				}
				meanwhile()
				_, err = tx.TxPipelined(ctx, func(p goredis.Pipeliner) error {
					p.Set(ctx, "b", n+1, 0)
					p.Get(ctx, "b")
					p.Del(ctx, "c", "none")
					return nil
				})
				return err
			}, "b")
		}
		if err := add(func() { c.Set(ctx, "b", 10, 0) }); !errors.Is(err, goredis.TxFailedErr) {
			t.Errorf("b has changed: got %v, want %v", err, goredis.TxFailedErr)
		}
		if err := add(func() {}); err != nil {
			t.Error(err)
		}
		if got := c.Get(ctx, "b").Val(); got != "11" {
			t.Errorf("got %s, want 11", got)
		}

		// Watched keys belong to the keyspace that was selected at the time of WATCH.
		one := c.Conn()
		defer one.Close()
		for _, s := range []step{
			{"WATCH b", "OK", ""}, {"SELECT 1", "ERR cannot switch keyspaces while keys of orders are watched, because a transaction covers one keyspace: UNWATCH them first", ""}, {"SELECT 0", "OK", ""},
			{"SELECT Orders", `ERR bad request: keyspace name "Orders": use 1 to 63 of a-z 0-9 . _ -, beginning with a letter or digit`, ""},
			{"RESET", "RESET", ""}, {"SET b 12", "OK", ""}, {"MULTI", "OK", ""}, {"SET b 13", "QUEUED", ""}, {"EXEC", "[OK]", ""},
		} {
			if got, _ := send(ctx, one, s.command); got != s.want {
				t.Errorf("%s: got %q, want %q", s.command, got, s.want)
			}
		}
	})
}

// On a secured node, the password is an access token, which determines the client's
// permissions.
func TestPermissions(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		m := cluster.Start(node.Config{Name: "n1", Init: true})
		ctx := t.Context()
		token := newToken(t, m, "shop", client.AccessChange{Read: []string{"redis"}, Write: []string{"redis/cart:"}})
		addr := serve(t, m, redis.Options{})
		anonymous := dial(t, addr, func(o *goredis.Options) { o.Protocol = 2 })
		if err := anonymous.Get(ctx, "a").Err(); err == nil || !strings.HasPrefix(err.Error(), "NOAUTH") {
			t.Errorf("without a token: got %v, want NOAUTH", err)
		}
		if err := anonymous.Do(ctx, "MULTI").Err(); err == nil || !strings.HasPrefix(err.Error(), "NOAUTH") {
			t.Errorf("MULTI without a token: got %v, want NOAUTH", err)
		}
		if err := dial(t, addr, func(o *goredis.Options) { o.Password = "wrong" }).Get(ctx, "a").Err(); err == nil || !strings.Contains(err.Error(), "WRONGPASS") {
			t.Errorf("with a wrong token: got %v, want WRONGPASS", err)
		}
		c := dial(t, addr, func(o *goredis.Options) { o.Username, o.Password = "shop", token })
		if err := c.Set(ctx, "cart:1", "x", 0).Err(); err != nil {
			t.Error(err)
		}
		if got, err := c.Get(ctx, "cart:1").Result(); got != "x" {
			t.Errorf("got %q and %v, want x", got, err)
		}
		if err := c.Set(ctx, "price:1", "x", 0).Err(); err == nil || !strings.HasPrefix(err.Error(), "NOPERM") {
			t.Errorf("a key without permission: got %v, want NOPERM", err)
		}
		if got := c.Do(ctx, "ACL", "WHOAMI").Val(); got != "shop" {
			t.Errorf("got %v, want shop", got)
		}
		one := c.Conn()
		defer one.Close()
		if err := one.Do(ctx, "RESET").Err(); err != nil {
			t.Fatal(err)
		}
		if err := one.Get(ctx, "cart:1").Err(); err == nil || !strings.HasPrefix(err.Error(), "NOAUTH") {
			t.Errorf("after RESET: got %v, want NOAUTH", err)
		}
	})
}

// Stop returns although clients are connected, some with a subscription or an
// incomplete command.
func TestStopWithConnections(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		m := cluster.Start(node.Config{Name: "n1"})
		s, err := redis.NewServer(m.Node.API(), redis.Options{})
		if err != nil {
			t.Fatal(err)
		}
		l, addr := listen(t, m)
		done := make(chan error, 1)
		go func() { done <- s.Serve(l) }()
		c := dial(t, addr)
		sub := c.PSubscribe(t.Context(), "__key*__:*")
		defer sub.Close()
		if _, err := sub.Receive(t.Context()); err != nil {
			t.Fatal(err)
		}
		half := openWire(t, addr)
		fmt.Fprint(half, "PING\r\n*2\r\n$3\r\nGET\r\n$100\r\nabc")
		if _, err := half.Read(make([]byte, 7)); err != nil {
			t.Fatal(err)
		}
		deaf := openWire(t, addr)
		if err := c.Set(t.Context(), "long", strings.Repeat("x", 60_000), 0).Err(); err != nil {
			t.Fatal(err)
		}
		fmt.Fprint(deaf, strings.Repeat("GET long\r\n", 1000)) // the client never reads the replies
		s.Stop(t.Context())
		if err := <-done; err != nil {
			t.Errorf("Serve: got %v, want none", err)
		}
		if n, err := half.Read(make([]byte, 7)); err == nil {
			t.Errorf("got %d bytes, want EOF", n)
		}
	})
}

// Inline commands, HTTP requests and malformed input get a reply or a closed
// connection.
func TestBadInput(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		addr := serve(t, cluster.Start(node.Config{Name: "n1"}), redis.Options{})
		for _, c := range []struct{ name, in, want string }{
			{"by hand", "PING\r\nQUIT\r\n", "+PONG\r\n+OK\r\n"},
			{"a web page", "POST / HTTP/1.1\r\nHost: localhost\r\n\r\nSET a b\r\n", ""},
			{"no length", "*1\r\nPING\r\n", "-ERR Protocol error: "},
			{"a command without end", "*2\r\n$1048570\r\n" + strings.Repeat("x", 1<<20), "-ERR Protocol error: a command has at most"},
			{"line breaks", "*1\r\n$4\r\nA\r\nB\r\nQUIT\r\n", `-ERR unknown command "a\r\nb": `},
			{"a long name", "*1\r\n$2000\r\n" + strings.Repeat("x", 2000) + "\r\nQUIT\r\n", `-ERR unknown command "xxx`},
		} {
			conn, err := addr.connect(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			go conn.Write([]byte(c.in))
			var got strings.Builder
			buf := make([]byte, 4096)
			for err == nil {
				var n int
				n, err = conn.Read(buf)
				got.Write(buf[:n])
			}
			conn.Close()
			if !strings.HasPrefix(got.String(), c.want) || c.want == "" && got.Len() > 0 {
				t.Errorf("%s: got %.200q, want %q", c.name, got.String(), c.want)
			}
		}
	})
}
