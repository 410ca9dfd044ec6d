//go:build integration

package redis_test

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/cli/rediscopy"
	"github.com/meshkv/meshkv/internal/endpoint/redis"
	"github.com/meshkv/meshkv/internal/testutil/freeport"
	"github.com/meshkv/meshkv/node"
)

// loopback returns the address of a server on a real socket.
func loopback(hostPort string) address {
	return address{hostPort, func(ctx context.Context, addr string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", addr)
	}}
}

// serveLoopback starts a node in memory, with a server on a real socket that other
// processes can reach, and returns the server's host:port.
func serveLoopback(t *testing.T, o redis.Options) string {
	t.Helper()
	n, err := node.Start(t.Context(), node.Config{Name: "n1", Bind: "127.0.0.1:0", HTTP: "127.0.0.1:0", StrongKeyspaces: o.StrongKeyspaces(), Server: true, BootstrapServers: []string{"n1"}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		if err := n.Stop(ctx); err != nil {
			t.Errorf("Stop: %v", err)
		}
	})
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	serveOn(t, l, n, o)
	return l.Addr().String()
}

// program returns the path of a Redis binary. If it is missing, it skips the test with
// installation instructions.
func program(t *testing.T, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		t.Skipf("SKIPPED, NOT TESTED: there is no %s. Install it (apt-get install redis, or micromamba install -c conda-forge redis-server) and put it on the PATH", name)
	}
	return path
}

// startRedisServer runs the real redis-server and returns its address.
func startRedisServer(t *testing.T) string {
	t.Helper()
	server := program(t, "redis-server")
	addrs, err := freeport.Addrs(1)
	if err != nil {
		t.Fatal(err)
	}
	_, port, _ := net.SplitHostPort(addrs[0])
	cmd := exec.Command(server, "--port", port, "--bind", "127.0.0.1", "--save", "", "--appendonly", "no", "--notify-keyspace-events", "KEA", "--dir", t.TempDir())
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Signal(os.Interrupt)
		cmd.Wait()
	})
	c := dial(t, loopback(addrs[0]))
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) {
		err := c.Ping(t.Context()).Err()
		if err == nil {
			return addrs[0]
		}
		if time.Now().After(deadline) {
			t.Fatalf("redis-server does not answer: %v", err)
		}
	}
}

// redis-cli and redis-benchmark work unmodified.
func TestRedisPrograms(t *testing.T) {
	cli, benchmark := program(t, "redis-cli"), program(t, "redis-benchmark")
	host, port, _ := net.SplitHostPort(serveLoopback(t, redis.Options{}))
	run := func(stdin, name string, args ...string) string {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		cmd := exec.CommandContext(ctx, name, append([]string{"-h", host, "-p", port}, args...)...)
		cmd.Stdin = strings.NewReader(stdin)
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Errorf("%v: %v\n%s", cmd.Args, err, out)
		}
		return string(out)
	}
	if got := run("", cli, "-3", "HSET", "h", "f", "v"); got != "1\n" {
		t.Errorf("got %q, want 1", got)
	}
	if got := run("SET a 1\nINCR a\nHGETALL h\nCOMMAND DOCS get\n", cli); !strings.HasPrefix(got, "OK\n2\nf\nv\nget\n") {
		t.Errorf("got %q, want the answers", got)
	}
	if got := run("SET p 1\r\nSET q 2\r\n", cli, "--pipe"); !strings.Contains(got, "errors: 0, replies: 2") {
		t.Errorf("got %q, want 2 replies", got)
	}
	if got := run("", cli, "--scan", "--pattern", "[pq]"); got != "p\nq\n" {
		t.Errorf("got %q, want p and q", got)
	}
	if got := run("", cli, "INFO", "server"); !strings.Contains(got, "meshkv_version:") {
		t.Errorf("got %q, want the version", got)
	}
	for _, more := range [][]string{nil, {"-P", "16"}} {
		got := run("", benchmark, append([]string{"-n", "2000", "-r", "1000", "-q", "-t", "ping,set,get,incr,sadd,hset,mset"}, more...)...)
		if !strings.Contains(got, "MSET (10 keys)") || strings.Contains(got, "rror") {
			t.Errorf("got %s, want all results", got)
		}
	}
}

// The scenarios' expected replies match those of real Redis.
func TestScenariosOnRedis(t *testing.T) {
	play(t, loopback(startRedisServer(t)), func(s step) (string, bool) { return s.want, true })
}

func TestStrongScenarioOnRedis(t *testing.T) {
	playStrong(t, loopback(startRedisServer(t)), true)
}

// A copy from Redis and back keeps values and TTLs, and reports every key that it skips.
func TestCopyFromRedis(t *testing.T) {
	source, back, ours := loopback(startRedisServer(t)), loopback(startRedisServer(t)), loopback(serveLoopback(t, redis.Options{}))
	long := strings.Repeat("x", 70_000)
	openWire(t, source, `SET "line\nbreak" "\x00\xff\n" EX 3600`, "SET n 41", `SADD set "a b" c`, "EXPIRE set 3600", `HSET hash f "v w" g ""`,
		"LPUSH list x", "SETRANGE long 70000 x", "SETRANGE huge 2000000 x", `SET "" empty`, "HSET mixed a 1", "SELECT 4", "SET elsewhere 1")
	if err := dial(t, source).HSet(t.Context(), "mixed", "b", long).Err(); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		from, to address
		want     string
	}{{source, ours, "4 copied, 1 notes, skipped [ huge list long mixed]"}, {ours, back, "4 copied, 0 notes, skipped []"}} {
		var skipped, notes []string
		res, err := rediscopy.Copy(t.Context(), rediscopy.Endpoint{Addr: c.from.hostPort}, rediscopy.Endpoint{Addr: c.to.hostPort}, rediscopy.Options{
			Skipped: func(key, _ string) { skipped = append(skipped, key) },
			Note:    func(text string) { notes = append(notes, text) },
		})
		slices.Sort(skipped)
		if got := fmt.Sprintf("%d copied, %d notes, skipped %v", res.Copied, len(notes), skipped); err != nil || got != c.want {
			t.Fatalf("got %s and %v, want %s", got, err, c.want)
		}
		openWire(t, c.to).expect("DBSIZE", "4", `GET "line\nbreak"`, "\x00\xff\n", `TTL "line\nbreak"`, "3...", "GET n", "41", "TTL n", "-1",
			`SMISMEMBER set "a b" c`, "[1 1]", "TTL set", "3...", "HMGET hash f g", "[v w ]")
	}
}
