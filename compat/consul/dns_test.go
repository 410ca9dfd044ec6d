//go:build integration

package consul

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"github.com/meshkv/meshkv/compat/consul/internal/testbed"
	"github.com/meshkv/meshkv/compat/internal/suite"
)

// HAProxy does not repeat a truncated query over TCP. It marks a server as down if
// the answers have lacked it for the "hold obsolete" period.
func TestHAProxy(t *testing.T) {
	suite.Needs(t, "haproxy")
	t.Parallel()
	const instances = 90
	watch := 10 * time.Second
	if os.Getenv("MESH_LONG") != "" {
		watch = 10 * time.Minute
	}
	c, err := shared[testbed.Meshkv]()
	check(t, err)
	for i := range instances {
		ip := fmt.Sprint("127.0.200.", i+1) // HAProxy uses each address only once
		ln, err := net.Listen("tcp", ip+":8080")
		check(t, err)
		defer ln.Close()
		register(t, c.Nodes[i%2], &api.AgentServiceRegistration{Name: "balanced", ID: ip, Address: ip, Port: 8080})
	}
	addr := newAddr(t)
	suite.Background(t, exec.Command("haproxy", "-f", writeFile(t, t.TempDir(), "haproxy.cfg", fmt.Sprintf(`
global
    maxconn 100
defaults
    mode http
    timeout client 10s
    timeout connect 10s
    timeout server 10s
resolvers meshkv
    nameserver agent %s
    accepted_payload_size 8192
    hold valid 5s
frontend stats
    bind %s
    stats uri /
backend web
    server-template web 100 _balanced._tcp.service.consul resolvers meshkv init-addr none check inter 10s
`, c.Nodes[2].DNS(), addr))))

	serversUp := func() string {
		up := 0
		for line := range strings.Lines(suite.Fetch("http://"+addr+"/;csv", "")) {
			const statusColumn = 17
			if f := strings.Split(line, ","); len(f) > statusColumn && f[1] != "BACKEND" && strings.HasPrefix(f[statusColumn], "UP") {
				up++
			}
		}
		return fmt.Sprint(up)
	}
	suite.Eventually(t, "servers that are up", fmt.Sprint(instances), serversUp)
	for end := time.Now().Add(watch); time.Now().Before(end); time.Sleep(500 * time.Millisecond) {
		expect(t, "servers that stay up", serversUp(), fmt.Sprint(instances))
	}
}

// lookupSource is a C program that prints the addresses of a name, one per line.
const lookupSource = `
#include <netdb.h>
#include <stdio.h>

int main(int argc, char **argv) {
	struct addrinfo hints = {.ai_socktype = SOCK_STREAM}, *a;
	char host[64];
	int err = getaddrinfo(argv[1], NULL, &hints, &a);
	if (err != 0) return puts(err == EAI_NONAME ? "unknown" : gai_strerror(err)) < 0;
	for (; a != NULL; a = a->ai_next)
		if (getnameinfo(a->ai_addr, a->ai_addrlen, host, sizeof host, NULL, 0, NI_NUMERICHOST) == 0) puts(host);
}
`

// The resolvers of glibc and musl ask dnsmasq, which forwards the domain to an agent.
func TestDnsmasq(t *testing.T) {
	suite.Needs(t, "dnsmasq", "gcc", "musl-gcc")
	t.Parallel()
	c, err := shared[testbed.Meshkv]()
	check(t, err)
	n, dir := c.Nodes[0], t.TempDir()
	for name, address := range map[string]string{"libc-db": "10.0.0.7", "libc-alias": "libc-db.service.consul", "libc-self": "libc-self.service.consul"} {
		register(t, n, &api.AgentServiceRegistration{Name: name, Address: address})
	}
	var many []string // more than fit into 512 bytes
	for i := range 40 {
		many = append(many, fmt.Sprint("10.0.1.", i))
		register(t, n, &api.AgentServiceRegistration{Name: "libc-many", ID: many[i], Address: many[i]})
	}

	const resolver = "127.0.0.153"
	host, port, _ := net.SplitHostPort(c.Nodes[2].DNS())
	suite.Background(t, exec.Command("dnsmasq", "--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts",
		"--bind-interfaces", "--listen-address="+resolver, "--server=/consul/"+host+"#"+port))
	resolvConf, source := writeFile(t, dir, "resolv.conf", "nameserver "+resolver+"\n"), writeFile(t, dir, "lookup.c", lookupSource)

	for libc, compiler := range map[string]string{"glibc": "gcc", "musl": "musl-gcc"} {
		program := filepath.Join(dir, libc)
		mustOutput(t, compiler, "-o", program, source)
		lookup := func(service string) func() string {
			return func() string {
				const script = `mount --bind "$1" /etc/resolv.conf && exec "$2" "$3"`
				return set(strings.Fields(mustOutput(t, "unshare", "--mount", "sh", "-c", script, "sh", resolvConf, program, service+".service.consul")))
			}
		}
		suite.Eventually(t, libc+": service", "10.0.0.7", lookup("libc-db"))
		suite.Eventually(t, libc+": alias", "10.0.0.7", lookup("libc-alias"))
		suite.Eventually(t, libc+": alias for itself", n.IP, lookup("libc-self"))
		expect(t, libc+": unknown service", lookup("libc-none")(), "unknown")
		if libc == "glibc" { // before 1.2.4, musl does not use TCP
			suite.Eventually(t, libc+": truncated answer", set(many), lookup("libc-many"))
		}
	}
}
