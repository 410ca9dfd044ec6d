package agent

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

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
		e, err := listenRedis(OSSystem{}, &Settings{HTTP: c.http, Redis: EndpointSettings{Addr: c.addr, Keyspace: c.keyspace}})
		e.close()
		if (err != nil) != (c.want != "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: got %v, want %q", c, err, c.want)
		}
	}
}

func TestRedisStrong(t *testing.T) {
	for _, c := range []struct{ config, want string }{
		{`redis-strong = 0`, "cache"},
		{`redis-strong = [2, 1]`, "cache-1 cache-2"},
		{`redis-strong = "15, 3,"`, "cache-3 cache-15"},
		{`redis-strong = ""`, ""},
		{`redis-strong = "all"`, "cache cache-1 cache-2 cache-3 cache-4 cache-5 cache-6 cache-7 cache-8 cache-9 cache-10 cache-11 cache-12 cache-13 cache-14 cache-15"},
		{`redis-strong = 16`, "error"},
		{`redis-strong = "orders"`, "error"},
	} {
		path := filepath.Join(t.TempDir(), "meshkv.toml")
		if err := os.WriteFile(path, []byte("redis-keyspace = 'cache'\n"+c.config), 0o600); err != nil {
			t.Fatal(err)
		}
		var s Settings
		flags := pflag.NewFlagSet("agent", pflag.ContinueOnError)
		s.AddFlags(flags)
		got := "error"
		if errs := ApplyConfigFile(path, flags); len(errs) == 0 {
			got = strings.Join(s.redisOptions().StrongKeyspaces(), " ")
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", c.config, got, c.want)
		}
	}
}
