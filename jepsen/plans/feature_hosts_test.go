//go:build linux

package plans

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// The ports of the agents' endpoints.
const (
	apiPort    = 7951
	consulPort = 8500
	dnsPort    = 8600
	etcdPort   = 2379
	redisPort  = 6379
)

// A host is what runs on a machine beside its agent. It outlives restarts of the agent.
type host struct {
	node      *managedNode
	conn      *client.Client
	addr      string // of the agent's API
	dir       string // receives the pushed files
	web, site *service
	members   *client.Membership // nil unless the plan has the feature "owners"
	stop      func()
}

// A service is a server that a health check connects to. It listens on the workstation, so that it
// is independent of its agent's process. It is safe for concurrent use.
type service struct {
	machine *testnet.Host
	port    uint16

	mu       sync.Mutex   // protects listener
	listener net.Listener // nil while the service is down
}

func (s *service) isUp() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.listener != nil
}

func (s *service) setUp(up bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case !up && s.listener != nil:
		s.listener.Close()
		s.listener = nil
	case up && s.listener == nil:
		l, err := s.machine.ListenTCP(s.machine.Addr(s.port))
		if err != nil {
			panic(err) // each service has its own port
		}
		s.listener = l
		go func() {
			for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
				conn.Close()
			}
		}()
	}
}

// servicePorts returns the ports of the services on a node's host.
func servicePorts(n *managedNode) (web, site uint16) {
	return uint16(10000 + n.number), uint16(20000 + n.number)
}

// equip gives a new node a configuration file, and the endpoints and service files that the features need.
func (r *faultRun) equip(n *managedNode) {
	r.writeFile(r.configFile(n), "")
	n.flags = []string{"--config", r.configFile(n)}
	if len(r.features) == 0 {
		return
	}
	var definitions string
	define := func(name string, port uint16, interval time.Duration) {
		definitions += fmt.Sprintf("service {\nname = %q\nport = %d\ncheck {\ntcp = %q\ninterval = %q\n}\n}\n", name, port, r.workstation.Machine.Host.Addr(port), interval)
	}
	web, site := servicePorts(n)
	if r.feature(discoveryFeature) != nil {
		define("web", web, time.Second)
	}
	if r.feature(filesFeature) != nil {
		define(siteService, site, time.Second)
		define(rarelyCheckedService, site, time.Minute)
	}
	services := filepath.Join(r.dir, n.name+".hcl")
	r.writeFile(services, definitions)
	local := func(port int) string { return fmt.Sprint("127.0.0.1:", port) }
	n.flags = append(n.flags, "--service-files", services, "--dns", local(dnsPort),
		"--consul", local(consulPort), "--consul-keyspace", stateSpace, "--etcd", local(etcdPort), "--etcd-keyspace", stateSpace,
		"--redis", local(redisPort), "--redis-keyspace", appSpace, "--redis-strong", "1")
}

func (r *faultRun) configFile(n *managedNode) string { return filepath.Join(r.dir, n.name+".toml") }

// writeFile writes a file, and creates its directory. Any goroutine may call it.
func (r *faultRun) writeFile(path, text string) {
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o644)); err != nil {
		r.t.Error(err)
	}
}

// updateHosts stops the processes of the machines that are gone, and starts those of the new ones.
func (r *faultRun) updateHosts() {
	for n, h := range r.hosts {
		if n.conn != h.conn {
			h.stop()
			delete(r.hosts, n)
		}
	}
	for _, n := range r.nodes {
		if r.hosts[n] == nil && len(r.features) > 0 {
			r.hosts[n] = r.startHost(n)
		}
	}
}

func (r *faultRun) startHost(n *managedNode) *host {
	web, site := servicePorts(n)
	h := &host{
		node: n, conn: n.conn, addr: n.addr, dir: filepath.Join(r.dir, n.sys.Machine.Name()),
		web: &service{machine: r.workstation.Machine.Host, port: web}, site: &service{machine: r.workstation.Machine.Host, port: site},
	}
	h.web.setUp(true)
	h.site.setUp(true)
	if r.feature(ownersFeature) != nil {
		h.members = client.NewMembership(h.conn, nil)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var processes sync.WaitGroup
	for _, f := range r.features {
		if f.runHost != nil {
			processes.Go(func() { f.runHost(ctx, h) })
		}
	}
	h.stop = func() {
		cancel()
		processes.Wait()
		h.web.setUp(false)
		h.site.setUp(false)
	}
	return h
}

func (r *faultRun) stopHosts() {
	for _, h := range r.hosts {
		h.stop()
	}
}

// dialPort connects to an endpoint of a node, until ctx's deadline. Any goroutine may call it.
func (r *faultRun) dialPort(ctx context.Context, n *managedNode, port uint16) (net.Conn, error) {
	conn, err := r.workstation.Dial(ctx, "tcp", n.process.Load().machine.Host.Addr(port))
	if err != nil {
		return nil, err
	}
	deadline, _ := ctx.Deadline()
	return conn, conn.SetDeadline(deadline)
}
