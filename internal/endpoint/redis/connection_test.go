package redis_test

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/internal/endpoint/redis"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// A client may write a whole pipeline before it reads any reply, however slowly it writes.
func TestLongPipeline(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		_, addrs := formAgents(t, cluster, nodetest.Shape{Agents: 3})
		key, value := strings.Repeat("k", 1000), strings.Repeat("v", 1000)
		openWire(t, addrs[0], "SET "+key+" "+value)
		nodetest.Settle(5 * time.Second)
		const parts, each = 4, 2000
		w := openWire(t, addrs[1])
		for range parts {
			if _, err := io.WriteString(w, strings.Repeat("GET "+key+"\r\n", each)+"INCR n\r\n"); err != nil {
				t.Fatal(err)
			}
			time.Sleep(20 * time.Second)
		}
		for part := range parts {
			for range each {
				if got := w.read(); got != value {
					t.Fatalf("got %.50s, want the value", got)
				}
			}
			w.receives(fmt.Sprint(part + 1))
		}
		w.expect("WAIT 2 0", "2")
		openWire(t, addrs[2]).expect("GET n", "4")
	})
}

// The server buffers a limited amount of a pipeline, and closes the connection if the client
// never reads.
func TestEndlessPipeline(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		w := openWire(t, serve(t, cluster.Start(node.Config{Name: "n1"}), redis.Options{}))
		mebibyte := bytes.Repeat([]byte("ECHO "+strings.Repeat("x", 1017)+"\r\n"), 1024)
		for sent := 0; sent < 80; sent++ {
			if _, err := w.Write(mebibyte); err != nil {
				if sent < 64 {
					t.Errorf("the connection failed after %d MiB: %v", sent, err)
				}
				return
			}
		}
		t.Error("the server buffers more than its limit")
	})
}

// A subscriber that falls behind loses its connection, and so knows that it missed events.
func TestSlowSubscriber(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		_, addrs := formAgents(t, cluster, nodetest.Shape{Agents: 3})
		writer := openWire(t, addrs[0], "SET first 1")
		nodetest.Settle(5 * time.Second)
		sub := openWire(t, addrs[1], "PSUBSCRIBE __keyspace@0__:*")
		const batches, each = 20, 4000
		for i := range batches {
			var command strings.Builder
			for j := range each {
				fmt.Fprintf(&command, "SET %d:%d 1\r\n", i, j)
			}
			io.WriteString(writer, command.String())
			for range each {
				writer.receives("OK")
			}
			time.Sleep(10 * time.Millisecond)
		}
		received, got := 0, sub.read()
		for ; strings.HasPrefix(got, "[pmessage"); got = sub.read() {
			received++
		}
		if got != "-closed" {
			t.Errorf("got %d of %d notifications, and then %s; want a closed connection", received, batches*each, got)
		}
	})
}

func TestInlineEscapes(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		_, addrs := formAgents(t, cluster, nodetest.Shape{Agents: 3})
		openWire(t, addrs[0], `SET a "caf\xc3\xa9"`)
		openWire(t, addrs[1], `SET b 'c:\new'`)
		nodetest.Settle(5 * time.Second)
		openWire(t, addrs[2]).expect("MGET a b", `[café c:\new]`, "*1\r\n$99999999999", "-ERR Protocol error: invalid bulk length...")
	})
}

func TestSmallCommands(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		machines, addrs := formAgents(t, cluster, nodetest.Shape{Servers: 1})
		w := openWire(t, addrs[0])
		w.expect(
			"ROLE", "[master 0 []]", "TIME", fmt.Sprintf("[%d...", time.Now().Unix()/100),
			"SET key value", "OK", "MEMORY USAGE key", "8", "HSET h field 1", "1", "MEMORY USAGE h SAMPLES 0", "7", "MEMORY DOCTOR", "-ERR unknown subcommand...",
			"MSETNX a 1", "-ERR MSETNX needs a strong keyspace...", "CONFIG GET appendonly", "[appendonly no]",

			"SET r 1\r\nCLIENT REPLY OFF\r\nSET r 5\r\nBOGUS\r\nINCR r\r\nSET s 1\r\nCLIENT REPLY ON", "OK", "", "OK",
			"CLIENT REPLY SKIP\r\nINCR r\r\nINCR r", "8",
			"CLIENT REPLY SKIP\r\nSET r 1\r\nGET r", "1", "CLIENT REPLY NEVER", "-ERR syntax error",
			"CLIENT REPLY SKIP\r\nCLIENT REPLY SKIP\r\nINCR r\r\nINCR r", "3", "CLIENT REPLY OFF\r\nCLIENT REPLY SKIP\r\nPING\r\nPING\r\nRESET", "RESET",

			"SELECT orders", "OK", "SET key value", "OK",
			"SELECT 1", "OK", "CONFIG GET appendonly", "[appendonly yes]", "SET key 1", "OK", "MEMORY USAGE key", "4",
			`SET "" 1`, "-ERR bad request...", "SET "+strings.Repeat("k", 20_000)+" 1", "-ERR bad request...", // copy-redis skips a key on these errors
			"MULTI", "OK", "SCAN 0", "-ERR 'scan' cannot be part of a transaction...", "DISCARD", "OK",
			"FLUSHALL", "OK", "SETNX key 1", "1", "SELECT 0", "OK", "DBSIZE", "0", "SELECT orders", "OK", "DBSIZE", "1")
		if all, err := machines[0].Node.Keyspaces(t.Context()); err != nil || strings.Contains(fmt.Sprint(all), "redis-2") {
			t.Errorf("FLUSHALL created a keyspace: %v, %v", all, err)
		}
	})
}

// WAIT counts only replicas that have the connection's writes.
func TestWait(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		machines, addrs := formAgents(t, cluster, nodetest.Shape{Servers: 3})
		strong := openWire(t, addrs[1], "SELECT 1", "SET a 1")
		nodetest.AwaitVoters(t, "redis-1", 3, machines...)
		strong.expect("WAIT 2 100", "1")

		w := openWire(t, addrs[0], "SET a 1")
		nodetest.Settle(5 * time.Second)
		nodetest.AwaitConverged(t, "redis", machines...)
		sub := openWire(t, addrs[1], "PSUBSCRIBE __keyspace@0__:*")
		w.expect("SET a 2", "OK", "WAIT 5 0", "2", "WAIT 2 0", "2") // the second WAIT needs no new acknowledgement
		openWire(t, addrs[2]).expect("GET a", "2", "KEYS *", "[a]")
		cluster.Net.Isolate("s3")
		w.expect("SET a 3", "OK", "WAIT 2 1000", "1", "WAIT 2 1000", "1")
		cluster.Net.Isolate("s1")
		w.expect("SET a 4", "OK", "WAIT 1 1000", "0")
		for range 2 { // the subscriber sees the writes, and nothing of WAIT
			sub.receives("[pmessage __keyspace@0__:* __keyspace@0__:a set]")
		}
		sub.receives("-silent")
		cluster.Net.Heal()
	})
}

// The agent warns, but not on every attempt, when a client needs a strong keyspace. It never
// serves a database that is declared strong from an eventual keyspace.
func TestWrongMode(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		var log bytes.Buffer
		o := redis.Options{Strong: [16]bool{1: true}, Logger: slog.New(slog.NewTextHandler(&log, nil))}
		m := cluster.Start(node.Config{Name: "n1"})
		w := openWire(t, serve(t, m, o), "SELECT redis-1", "SET a 1", "SELECT 0")
		for range 3 {
			w.expect("SET lock me NX PX 1000", "-ERR SET with NX or XX needs a strong keyspace...")
		}
		const mismatch = "-ERR database 1 is declared strong, but its keyspace redis-1 is eventual..."
		w.expect("SELECT 1", "OK", "SET a 2", mismatch, "GET a", mismatch, "SCAN 0", mismatch, "PING", "PONG")
		synctest.Wait()
		if got := log.String(); strings.Count(got, "level=WARN") != 2 || !strings.Contains(got, "--redis-strong") {
			t.Errorf("got this log, want two warnings:\n%s", got)
		}
		// Clients of other agents may be using the keyspace.
		if got := log.String(); strings.Contains(got, "keyspace rm") || !strings.Contains(got, "the same value on all agents") {
			t.Errorf("got this log, want advice that keeps the keys:\n%s", got)
		}
	})
}
