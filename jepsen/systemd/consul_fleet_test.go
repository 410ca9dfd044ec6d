//go:build linux && integration

package systemd

import (
	"context"
	"fmt"
	"io"
	"net"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/meshkv/meshkv/internal/testutil/agents"
)

const (
	consulDNS, meshkvDNS = 8600, 18600
	managementToken      = "7c1e5f9a-3b8d-4e26-a4f0-d95b2c6e8173"
)

// A consulFleet is a Consul cluster with ACLs and applications, before it has met meshkv. Each of its five hosts
// has the service web from a file, which is drained on host-4, and host-5 is drained as a whole. The application shop
// registers itself on host-1 and host-2, and billing contends for a lock on the first three.
type consulFleet struct {
	*site
	agents  []*host
	servers *host // runs all three
	web     map[*host]net.Listener
	holders atomic.Int32 // of billing's lock
}

const consulSettings = `"disable_update_check": true, "log_level": "warn", "retry_join": ["10.0.0.6:9011"], "retry_interval": "1s",
"acl": {"enabled": true, "default_policy": "deny", "tokens": {"master": "` + managementToken + `", "agent": "` + managementToken + `"%s}}`

const consulServerScript = `mkdir /etc/consul-$N
cat >/etc/consul-$N/server.json <<END
{"node_name": "server-$N", "data_dir": "/var/lib/consul-$N", "server": true, "bootstrap_expect": 3, "performance": {"raft_multiplier": 1},
"ports": {"server": 90${N}0, "serf_lan": 90${N}1, "serf_wan": -1, "http": 90${N}2, "dns": -1}, %s}
END
printf '[Service]\nExecStart=/usr/bin/consul agent -config-dir /etc/consul-%%s\n' $N >/etc/systemd/system/consul-$N.service
systemctl start consul-$N`

const consulAgentScript = `mkdir /etc/consul.d
cat >/etc/consul.d/consul.json <<END
{"data_dir": "/var/lib/consul", %s}
END
echo '{"service": {"name": "web", "port": 8080, "token": "` + managementToken + `", "check": {"tcp": "127.0.0.1:8080", "interval": "1s"}}}' >/etc/consul.d/web.json
# Consul 1.7 can panic in monitorACLMode, which races with its start. A panic exits with code 2.
cat >/etc/consul.sh <<'END'
trap : TERM
/usr/bin/consul agent -config-dir /etc/consul.d
[ $? != 2 ] || exec /usr/bin/consul agent -config-dir /etc/consul.d
END
cat >/etc/systemd/system/consul.service <<END
[Service]
Type=notify
NotifyAccess=all
ExecStart=/bin/sh /etc/consul.sh
[Install]
WantedBy=multi-user.target
END
cat >/etc/systemd/system/shop.service <<END
[Service]
EnvironmentFile=/etc/default/shop
ExecStartPre=/usr/bin/consul services register -name shop -port 8081
ExecStart=/bin/sleep infinity
ExecStop=/usr/bin/consul services deregister -id shop
END
cat >/etc/systemd/system/billing.service <<END
[Service]
EnvironmentFile=/etc/default/billing
KillMode=mixed
ExecStart=/usr/bin/consul lock -shell=false billing/leader bash -c "exec sleep infinity </dev/tcp/10.0.0.6/7000"
END
systemctl enable --now consul`

func newConsulFleet(t *testing.T) *consulFleet {
	consul, err := exec.LookPath("consul")
	if err != nil {
		t.Skip("consul is missing; .ci/tools installs it")
	}
	f := &consulFleet{site: newSite(t, 6), web: make(map[*host]net.Listener)}
	f.agents, f.servers = f.hosts[:5], f.hosts[5]
	f.servers.outside(fmt.Sprintf("flock %[2]s/bin cp --update %[1]s %[2]s/bin/consul", consul, shared))
	for _, h := range f.hosts {
		h.run("ln -s /srv/bin/consul /usr/bin/consul")
	}
	for n := 1; n <= 3; n++ {
		f.servers.run(fmt.Sprintf("N=%d\n"+consulServerScript, n, fmt.Sprintf(consulSettings, "")))
	}
	f.servers.await(asOperator("consul acl policy list -http-addr 127.0.0.1:9012"), "global-management")
	reader := f.newToken("dns", `node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }`)
	tokens := map[string]string{
		"shop":    f.newToken("shop", `service "shop" { policy = "write" }`),
		"billing": f.newToken("billing", `key_prefix "billing/" { policy = "write" } session_prefix "" { policy = "write" } agent_prefix "" { policy = "read" }`),
	}
	f.countHolders()
	for i, h := range f.agents {
		f.web[h] = f.listen(h, ":8080", func(net.Conn) {})
		h.run(fmt.Sprintf(consulAgentScript, fmt.Sprintf(consulSettings, `, "default": "`+reader+`"`)))
		h.await(asOperator("consul kv put billing/"+h.name+" 1"), "Success")
		for application, token := range tokens {
			h.run(fmt.Sprintf(`printf 'CONSUL_HTTP_ADDR=127.0.0.1:8500\nCONSUL_HTTP_TOKEN=%s\n' >/etc/default/%s`, token, application))
		}
		h.run(asOperator([]string{"systemctl start shop billing", "systemctl start shop billing", "systemctl start billing", "consul maint -enable -service web", "consul maint -enable"}[i]))
	}
	f.awaitInstances(f.agents[0], consulDNS, "web", 1, 2, 3)
	f.awaitHolder()
	return f
}

// asOperator returns a script with the management token, in root's home directory.
func asOperator(script string) string {
	return "cd; export CONSUL_HTTP_TOKEN=" + managementToken + "\n" + script
}

func (f *consulFleet) newToken(name, rules string) string {
	return f.servers.run(asOperator(fmt.Sprintf(`export CONSUL_HTTP_ADDR=127.0.0.1:9012
consul acl policy create -name %s -rules '%s' >/dev/null
consul acl token create -policy-name %[1]s | awk '/^SecretID/ { print $2 }'`, name, rules)))
}

// listen serves connections on a host until the test ends.
func (f *consulFleet) listen(h *host, addr string, serve func(net.Conn)) (l net.Listener) {
	must(f.t, h.ns.Do(func() (err error) {
		l, err = net.Listen("tcp4", addr)
		return err
	}))
	f.t.Cleanup(func() { l.Close() })
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go func() {
				defer conn.Close()
				serve(conn)
			}()
		}
	}()
	return l
}

// countHolders fails the test if billing ever has two holders. A holder keeps a connection open.
func (f *consulFleet) countHolders() {
	var overlaps atomic.Int32
	f.listen(f.servers, ":7000", func(conn net.Conn) {
		time.Sleep(100 * time.Millisecond) // for the end of the previous holder's connection to be noticed
		if f.holders.Add(1) > 1 {
			overlaps.Add(1)
		}
		_, _ = io.Copy(io.Discard, conn) // any error ends the holder
		f.holders.Add(-1)
	})
	f.t.Cleanup(func() {
		if overlaps.Load() > 0 {
			f.t.Error("the lock had two holders at once")
		}
	})
}

func (f *consulFleet) awaitHolder() {
	f.t.Helper()
	must(f.t, agents.Await(context.Background(), agents.Timeout, "a holder of the lock", func(context.Context) error {
		if n := f.holders.Load(); n != 1 {
			return fmt.Errorf("it has %d", n)
		}
		return nil
	}))
}

// lookUp returns the numbers of the hosts whose instances a DNS server on h lists.
func (h *host) lookUp(port int, service string) (hosts []int, err error) {
	conn, err := h.ns.DialContext(context.Background(), "udp", "127.0.0.1:"+strconv.Itoa(port))
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	// Without EDNS, Consul answers with at most three instances, which it picks at random.
	query := new(dns.Msg).SetQuestion(service+".service.consul.", dns.TypeA).SetEdns0(dns.DefaultMsgSize, false)
	reply, _, err := new(dns.Client).ExchangeWithConn(query, &dns.Conn{Conn: conn})
	if err != nil {
		return nil, err
	}
	if reply.Rcode != dns.RcodeSuccess && reply.Rcode != dns.RcodeNameError {
		return nil, fmt.Errorf("DNS answers %s", dns.RcodeToString[reply.Rcode])
	}
	for _, record := range reply.Answer {
		hosts = append(hosts, int(record.(*dns.A).A.To4()[3]))
	}
	slices.Sort(hosts)
	return hosts, nil
}

func (f *consulFleet) awaitInstances(at *host, port int, service string, want ...int) {
	f.t.Helper()
	for deadline := time.Now().Add(agents.Timeout); ; time.Sleep(20 * time.Millisecond) {
		got, err := at.lookUp(port, service)
		if err == nil && slices.Equal(got, want) {
			return
		} else if time.Now().After(deadline) {
			f.t.Fatalf("%s at %s:%d: got the hosts %v, %v; want %v", service, at.name, port, got, err, want)
		}
	}
}

// A watcher looks web and shop up at all hosts, and fails the test on a wrong answer.
type watcher struct {
	stop       func()
	restarting atomic.Pointer[host] // its DNS server may be down
	movingShop atomic.Pointer[host] // its instance may be missing
}

func (f *consulFleet) watch(port int) *watcher {
	for _, h := range f.agents {
		f.awaitInstances(h, port, "web", 1, 2, 3)
		f.awaitInstances(h, port, "shop", 1, 2)
	}
	ctx, cancel := context.WithCancel(context.Background())
	w, running := new(watcher), new(sync.WaitGroup)
	w.stop = func() { cancel(); running.Wait() }
	f.t.Cleanup(w.stop)
	for _, h := range f.agents {
		running.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
				if wrong := w.check(h, port, "web", 1, 2, 3) + w.check(h, port, "shop", 1, 2); wrong != "" {
					f.t.Errorf("%s at %s:%d: %s", time.Now().Format(time.StampMilli), h.name, port, wrong)
					return
				}
			}
		})
	}
	return w
}

func (w *watcher) check(at *host, port int, service string, want ...int) string {
	restarting, moving := w.restarting.Load(), w.movingShop.Load()
	got, err := at.lookUp(port, service)
	if err != nil && (restarting == at || w.restarting.Load() == at) {
		return ""
	}
	isMoving := func(n int) bool {
		return service == "shop" && slices.ContainsFunc([]*host{moving, w.movingShop.Load()}, func(h *host) bool { return h != nil && strings.HasSuffix(h.name, strconv.Itoa(n)) })
	}
	if err != nil || !slices.Equal(slices.DeleteFunc(slices.Clone(got), isMoving), slices.DeleteFunc(want, isMoving)) {
		return fmt.Sprintf("%s has the hosts %v, %v. ", service, got, err)
	}
	return ""
}
