package main

import (
	"bufio"
	"fmt"
	"regexp"
	"strings"
	"testing"
)

// An agent with clients of Redis stops in good order, though their connections stay open.
func TestAgentServesRedis(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		a := bed.newAgent("host-1")
		a.flags = []string{"--redis", "127.0.0.1:0", "--redis-keyspace", "cache"}
		a.start()
		a.log.await(t, "clients of redis are served")
		m := regexp.MustCompile(`clients of redis are served.* addr=(\S+)`).FindStringSubmatch(a.log.String())
		if m == nil {
			t.Fatalf("got no address in the log:\n%s", a.log)
		}
		conn, err := bed.operator.dial(t.Context(), "tcp", m[1])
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

func TestRedisSettings(t *testing.T) {
	for _, c := range []struct{ addr, keyspace, http, want string }{
		{addr: "", keyspace: "No Name"},
		{addr: "127.0.0.1:0", keyspace: "cache"},
		{addr: "0.0.0.0:0", want: "not loopback"},
		{addr: "6379", want: "HOST:PORT"},
		{addr: "127.0.0.1:0", http: "off", want: "--http"},
		{addr: "127.0.0.1:0", keyspace: "No Name", want: "--redis-keyspace"},
		{addr: "127.0.0.1:0", keyspace: "_members", want: "--redis-keyspace"},
	} {
		s := redisSettings{addr: c.addr, keyspace: c.keyspace}
		d, err := s.listen(osSystem{}, &settings{http: c.http})
		d.close()
		if (err != nil) != (c.want != "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: got %v, want %q", c, err, c.want)
		}
	}
}
