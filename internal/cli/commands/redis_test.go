package commands

import (
	"bufio"
	"fmt"
	"regexp"
	"strings"
	"testing"
)

// An agent with --redis serves Redis clients, and stops gracefully while their
// connections are open.
func TestAgentServesRedis(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		a := bed.newAgent("host-1")
		a.flags = []string{"--redis", "127.0.0.1:0", "--redis-keyspace", "cache"}
		a.start()
		a.log.await(t, "serving redis clients")
		m := regexp.MustCompile(`serving redis clients.* addr=(\S+)`).FindStringSubmatch(a.log.String())
		if m == nil {
			t.Fatalf("got no address in the log:\n%s", a.log)
		}
		conn, err := bed.operator.Dial(t.Context(), "tcp", m[1])
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		in := bufio.NewReader(conn)
		for _, c := range []struct{ say, want string }{{"SET a 1", "+OK"}, {"INCR a", ":2"}, {"PSUBSCRIBE __key*__:*", "*3"}} {
			fmt.Fprintf(conn, "%s\r\n", c.say)
			if got, err := in.ReadString('\n'); strings.TrimSpace(got) != c.want {
				t.Errorf("%s: got %q and %v, want %q", c.say, got, err, c.want)
			}
		}
		if got := bed.must("counter", "get", "cache/a", "--addr", "http://"+a.http); strings.TrimSpace(got) != "2" {
			t.Errorf("meshkv counter get: got %q, want 2", got)
		}
		a.stop()
	})
}

// copy-redis copies into a database that --redis-strong declares, and fails if it skips a key.
func TestCopyRedis(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		a := bed.newAgent("host-1")
		a.flags = []string{"--redis", "127.0.0.1:0", "--redis-strong", "1", "--server", "--bootstrap-servers", "host-1"}
		a.start()
		a.log.await(t, "serving redis clients")
		url := "redis://" + regexp.MustCompile(`serving redis clients.* addr=(\S+)`).FindStringSubmatch(a.log.String())[1]
		addr := "--addr=http://" + a.http
		bed.must("put", "redis/greeting", "hello", addr)
		bed.must("set", "add", "redis/tags", "blue", addr)
		for _, c := range []struct {
			args           string
			code           int
			stdout, stderr string
		}{
			{"URL/0 URL/2 --dry-run", 0, "2 keys would be copied", ""},
			{"URL/2 URL/3", 0, "0 keys copied", "database 0 of the source also has keys"},
			{"URL URL/1", 1, "1 key copied, 1 skipped", `skipped "tags": destination: ERR a set needs an eventual keyspace`},
			{"URL URL/1 --match g* -o json", 0, `"copied":1`, ""},
			{"URL URL/0", 2, "", "the same database"},
			{"URL URL/orders", 2, "", "TO: the database must be a number"},
			{"URL URL/16", 1, "", "DB index is out of range"},
			{"http://host URL", 2, "", "FROM: use redis://"},
		} {
			got := bed.meshkv(strings.Fields("copy-redis " + strings.ReplaceAll(c.args, "URL", url))...)
			if got.code != c.code || !strings.Contains(got.stdout, c.stdout) || !strings.Contains(got.stderr, c.stderr) {
				t.Errorf("%s: got %+v, want exit code %d, %q and %q", c.args, got, c.code, c.stdout, c.stderr)
			}
		}
		if got := bed.must("get", "redis-1/greeting", addr); strings.TrimSpace(got) != "hello" {
			t.Errorf("got %q, want hello", got)
		}
		a.stop()
	})
}
