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
	"github.com/meshkv/meshkv/internal/testutil/fakeconsul"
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
	services
	node    *managedNode
	conn    *client.Client
	addr    string             // of the agent's API
	dir     string             // receives the pushed files
	members *client.Membership // nil unless the plan has the feature "owners"
	stop    func()

	changeOver chan struct{} // restarts "files sync" with the other layout
	shutdowns  chan shutdown
	loaded     sync.Map // has the contents of siteFile at each reload as keys
}

// A service is a server that a health check connects to. It listens on the workstation, so that it
// is independent of its agent's process. It is safe for concurrent use.
type service struct {
	machine *testnet.Host
	port    uint16

	mu       sync.Mutex   // protects listener
	listener net.Listener // nil while the service is down
}

func (s *service) isRunning() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.listener != nil
}

func (s *service) setRunning(up bool) {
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

// The services of a node's host. They move with the node to a new machine.
type services struct {
	web  [2]*service // the instances of "web", of which one runs at a time
	site *service    // the server that reads the pushed files

	consul *fakeconsul.Agent // nil unless the plan has the feature "bridge"
}

func (r *faultRun) newServices(n *managedNode) services {
	at := func(base int) *service {
		return &service{machine: r.workstation.Machine.Host, port: uint16(base + n.number)}
	}
	return services{web: [2]*service{at(10000), at(11000)}, site: at(20000)}
}

func (s services) setRunning(up bool) {
	s.web[0].setRunning(up)
	s.web[1].setRunning(false)
	s.site.setRunning(up)
}

const serviceDefinition = `
service {
  id   = %q
  name = %q
  port = %d
  check {
    tcp      = %q
    interval = %q
  }
}
`

// equip gives a new node a configuration file, and the endpoints and service files that the features need.
func (r *faultRun) equip(n *managedNode) {
	r.writeFile(r.configFile(n), "")
	n.flags = []string{"--config", r.configFile(n)}
	if len(r.features) == 0 {
		return
	}
	var definitions string
	define := func(id, name string, s *service, interval time.Duration) {
		definitions += fmt.Sprintf(serviceDefinition, id, name, s.port, s.machine.Addr(s.port), interval)
	}
	all := r.newServices(n)
	all.setRunning(true) // before the agent's first health checks
	if r.feature(bridgeFeature) != nil {
		all.consul = r.startConsul(n)
		n.flags = append(n.flags, "--consul-bridge", all.consul.Addr(), "--consul-bridge-export")
		define(exportedService, exportedService, all.site, time.Second)
	}
	r.services[n] = all
	if r.feature(discoveryFeature) != nil {
		define("blue", "web", all.web[0], time.Second)
		define("green", "web", all.web[1], time.Second)
	}
	if r.feature(filesFeature) != nil {
		define(siteService, siteService, all.site, time.Second)
		define(rarelyCheckedService, rarelyCheckedService, all.site, time.Hour)
	}
	serviceFile := filepath.Join(r.dir, n.name+".hcl")
	r.writeFile(serviceFile, definitions)
	local := func(port int) string { return fmt.Sprint("127.0.0.1:", port) }
	n.flags = append(n.flags, "--service-files", serviceFile, "--dns", local(dnsPort),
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
	h := &host{services: r.services[n], node: n, conn: n.conn, addr: n.addr, dir: filepath.Join(r.dir, n.sys.Machine.Name())}
	h.changeOver, h.shutdowns = make(chan struct{}, 1), make(chan shutdown)
	h.services.setRunning(true)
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
		h.services.setRunning(false)
	}
	return h
}

func (r *faultRun) stopHosts() {
	for _, h := range r.hosts {
		h.stop()
	}
	for _, all := range r.services {
		all.setRunning(false)
		if all.consul != nil {
			all.consul.Close()
		}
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
