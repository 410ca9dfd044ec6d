//go:build linux && integration

package incident

import (
	"context"
	"flag"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/freeport"
	"github.com/meshkv/meshkv/jepsen/damage"
)

var fullFor = flag.Duration("full", 20*time.Second, "how long the disk stays full")

// A host with a full disk follows its cluster and reports its own checks, also after a restart.
func TestFullDisk(t *testing.T) {
	ctx := t.Context()
	c := agents.NewForTest(t, agents.Options{Binary: binary.Path(t), Agents: 3})
	resolvers, err := freeport.Addrs(2)
	check(t, err)
	peer, full := c.Agents[0], c.Agents[2]
	services := filepath.Join(c.Dir, "web.json")
	check(t, os.WriteFile(services, []byte(`{"service": {"name": "web", "address": "10.0.0.1", "check": {"ttl": "1h"}}}`), 0o600))
	peer.Flags = append(peer.Flags, "--dns", resolvers[0])
	full.Flags = append(full.Flags, "--dns", resolvers[1], "--service-files", services)
	check(t, os.Mkdir(full.Data, 0o700))
	disk, err := damage.NewSmallDisk(full.Data, 64<<20)
	if err != nil {
		t.Skipf("SKIPPED: %v", err)
	}
	defer disk.Close()
	defer full.Kill()
	check(t, c.Start(ctx))
	run := func(a *agents.Agent, args ...string) {
		t.Helper()
		_, err := a.Run(ctx, args...)
		check(t, err)
	}
	get := func(key string) string {
		value, err := full.Do(ctx, http.MethodGet, "/v1/kv/config/"+key, "")
		if err != nil {
			return err.Error()
		}
		return string(value)
	}
	var slowest time.Duration
	follows := func(what, want string, read func() string) {
		t.Helper()
		start := time.Now()
		check(t, agents.Await(ctx, time.Minute, what, func(context.Context) error {
			if got := read(); got != want {
				return fmt.Errorf("got %.60q, want %.60q", got, want)
			}
			return nil
		}))
		slowest = max(slowest, time.Since(start))
	}
	run(full, "put", "config/durable", "kept", "--durable")
	_, err = disk.Fill()
	check(t, err)

	rounds, value := 0, ""
	changeFor := func(d time.Duration) {
		for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(time.Second) {
			rounds++
			value = fmt.Sprint(rounds, strings.Repeat("x", 8000))
			run(peer, "put", "config/k", value)
			follows("a put", value, func() string { return get("k") })
			addr := fmt.Sprintf("10.1.%d.%d", rounds/256, rounds%256)
			run(peer, "service", "register", "db", "--address", addr)
			follows("the peer's service", addr, func() string { return resolve(resolvers[1], "db") })
			run(full, "service", "check", "service:web", []string{"passing", "critical"}[rounds%2])
			follows("the host's own check", []string{"10.0.0.1", ""}[rounds%2], func() string { return resolve(resolvers[0], "web") })
		}
	}
	changeFor(*fullFor / 2)
	full.Kill()
	check(t, c.Start(ctx))
	changeFor(*fullFor / 2)
	t.Logf("%d rounds of changes; the slowest arrived after %v", rounds, slowest)

	check(t, disk.Free())
	check(t, agents.Await(ctx, time.Minute, "a durable put", func(ctx context.Context) error {
		_, err := full.Run(ctx, "put", "config/last", "1", "--durable")
		return err
	}))
	for _, a := range c.Agents {
		a.Kill()
	}
	check(t, full.Start())
	follows("the disk's copy", "kept"+value, func() string { return get("durable") + get("k") })
}

// resolve returns the addresses of a service's instances, or the error.
func resolve(resolver, service string) string {
	reply, err := dns.Exchange(new(dns.Msg).SetQuestion(service+".service.consul.", dns.TypeA), resolver)
	if err != nil {
		return err.Error()
	}
	if reply.Rcode != dns.RcodeSuccess && reply.Rcode != dns.RcodeNameError {
		return dns.RcodeToString[reply.Rcode]
	}
	var addrs []string
	for _, record := range reply.Answer {
		addrs = append(addrs, record.(*dns.A).A.String())
	}
	return strings.Join(addrs, " ")
}
