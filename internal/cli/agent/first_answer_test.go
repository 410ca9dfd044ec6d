package agent

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	miekg "github.com/miekg/dns"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/consul"
	"github.com/meshkv/meshkv/internal/endpoint/dns"
	"github.com/meshkv/meshkv/internal/endpoint/etcd"
	"github.com/meshkv/meshkv/internal/endpoint/redis"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/node"
)

// These tests take one node away while its cluster changes, bring it back, and check the very
// first answer of every endpoint once the node is ready.

// A comeback is one way in which a node goes away and returns.
type comeback struct {
	name       string
	crash      bool          // instead of SIGTERM
	down       time.Duration // how long the node is away; if it is long, another node dies meanwhile
	wipe       bool          // the disk is replaced
	join       bool          // the node starts with --join
	latency    time.Duration // one-way delay to its peers when it returns
	noPeer     bool          // the peers are unreachable at first
	rejoinOnly bool          // the node keeps running, and leaves and joins the keyspace
}

var comebacks = []comeback{
	{name: "SIGTERM"},
	{name: "SIGTERM with --join", join: true},
	{name: "crash", crash: true},
	{name: "crash with --join", crash: true, join: true},
	{name: "reboot after a long time", crash: true, down: 10 * time.Minute},
	{name: "reboot after a long time with --join", crash: true, down: 10 * time.Minute, join: true},
	{name: "empty disk", crash: true, down: time.Minute, wipe: true, join: true},
	{name: "slow peer", latency: 300 * time.Millisecond},
	{name: "slow peer with --join", latency: 300 * time.Millisecond, join: true},
	{name: "no peer", noPeer: true},
	{name: "no peer with --join", noPeer: true, join: true},
	{name: "keyspace join", rejoinOnly: true, latency: 10 * time.Millisecond},
}

// A probe asks one question at one endpoint. The right answer is the number of the cluster's
// latest change.
type probe struct {
	name string
	// stored is set if a node that is cut off has the answer. The other probes must then fail.
	stored bool
	ask    func(ctx context.Context, m *nodetest.Machine, change string) (string, error)
}

var probes = []probe{
	{"Go get", true, func(ctx context.Context, m *nodetest.Machine, _ string) (string, error) {
		return embeddedGet(ctx, m, "ks", "k")
	}},
	{"Go get of a new key", true, func(ctx context.Context, m *nodetest.Machine, change string) (string, error) {
		return embeddedGet(ctx, m, "ks", "only/"+change)
	}},
	{"Go get of an ephemeral key", false, func(ctx context.Context, m *nodetest.Machine, _ string) (string, error) {
		return embeddedGet(ctx, m, "ks", "ephemeral")
	}},
	{"Go watch", true, watchSnapshot},
	{"Go services", true, func(ctx context.Context, m *nodetest.Machine, _ string) (string, error) {
		r, err := m.Node.Services().Instances(ctx, &client.ServiceQuery{Service: "web"})
		var ports []int
		for _, i := range r.Instances {
			if i.Status == client.CheckPassing {
				ports = append(ports, i.Service.Port)
			}
		}
		return formatPorts(ports), err
	}},
	{"HTTP get in a new keyspace", true, func(ctx context.Context, m *nodetest.Machine, change string) (string, error) {
		return httpGet(ctx, m, m.Node.APIAddr(), "/v1/kv/new-"+change+"/k")
	}},
	{"HTTP list", true, func(ctx context.Context, m *nodetest.Machine, _ string) (string, error) {
		body, err := httpGet(ctx, m, m.Node.APIAddr(), "/v1/keys/ks?prefix=only/")
		var e struct{ Key string }
		if err == nil && json.Unmarshal([]byte(body), &e) != nil {
			return body, nil // no key, or several
		}
		return strings.TrimPrefix(e.Key, "only/"), err
	}},
	{"Consul KV", false, func(ctx context.Context, m *nodetest.Machine, _ string) (string, error) {
		return httpGet(ctx, m, m.Host.Addr(8500), "/v1/kv/k?raw")
	}},
	{"Consul health", true, func(ctx context.Context, m *nodetest.Machine, _ string) (string, error) {
		body, err := httpGet(ctx, m, m.Host.Addr(8500), "/v1/health/service/web?passing")
		var entries []struct{ Service struct{ Port int } }
		if err == nil {
			err = json.Unmarshal([]byte(body), &entries)
		}
		var ports []int
		for _, e := range entries {
			ports = append(ports, e.Service.Port)
		}
		return formatPorts(ports), err
	}},
	{"DNS", true, dnsPorts},
	{"etcd", false, etcdGet},
	{"Redis", true, redisGet},
}

func TestFirstAnswer(t *testing.T) {
	t.Parallel()
	for _, way := range comebacks {
		t.Run(way.name, func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				t.Logf("ready after %v", newScene(t, c, nil).play(way))
			})
		})
	}
}

// A node can receive all data before it learns that the owner of a service or an ephemeral key is
// alive. It must wait for the member list, but neither for a link to that owner nor for the victim.
func TestFirstAnswerAwaitsMemberList(t *testing.T) {
	t.Parallel()
	for _, way := range []struct {
		name     string
		restart  bool
		isolated time.Duration
	}{
		{"restart", true, 0},
		{"restart while cut off", true, 15 * time.Second},
		{"long partition", false, 45 * time.Second},
	} {
		t.Run(way.name, func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				s := newScene(t, c, nil)
				m, owner := s.subject, s.peer.Name()
				network := &slowLists{Host: m.Host}
				m.Config.Network = network
				if way.restart {
					c.Net.Isolate(m.Name())
				}
				s.stopEndpoints()
				m.Restart()
				s.serveEndpoints()
				if !way.restart {
					nodetest.Settle(10 * time.Second)
					s.askAll("before the partition", s.change, false)
					c.Net.Isolate(m.Name())
				}
				s.makeChange()
				nodetest.Settle(way.isolated)
				if len(m.Node.NotReady()) == 0 {
					t.Fatal("a node that is cut off is ready")
				}

				network.delayed.Store(0)
				c.Net.AddFilter(func(r testnet.Route, _ int) bool {
					return r.From == owner && r.To == m.Name() || r.From == m.Name() && r.To == owner
				})
				c.Net.Heal()
				t.Logf("ready after %v", s.awaitReady(way.name, 0))
				// The owner is also the only server, which the strong reads would have to reach.
				s.probes = slices.DeleteFunc(s.probes, func(p probe) bool { return p.name == "Consul KV" || p.name == "etcd" })
				s.askAll(way.name, s.change, false)
				if network.delayed.Load() == 0 {
					t.Error("no exchange of member lists was delayed")
				}
			})
		})
	}
}

// A script that waits only for the port asks before the node is ready. Its requests must wait for
// the member list, instead of finding no ephemeral key or no server.
func TestEarlyReadsAwaitMemberList(t *testing.T) {
	t.Parallel()
	for _, delay := range []time.Duration{0, time.Second} { // before and after the data has arrived
		nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
			s := newScene(t, c, nil)
			m := s.subject
			m.Config.Network = &slowLists{Host: m.Host}
			s.stopEndpoints()
			m.Restart()
			s.serveEndpoints()
			time.Sleep(delay)
			if len(m.Node.NotReady()) == 0 {
				t.Fatal("the node is ready without a member list")
			}
			s.probes = slices.DeleteFunc(s.probes, func(p probe) bool { return p.stored })
			s.probes = append(s.probes, probe{"forwarded watch", false, func(ctx context.Context, m *nodetest.Machine, change string) (string, error) {
				ks, err := m.Node.Keyspace(ctx, "strong")
				if err != nil {
					return "", err
				}
				w, err := ks.Watch(ctx, "", nil)
				if err != nil {
					return "", err
				}
				return change, w.Close()
			}})
			s.askAll(fmt.Sprint(delay, " after the start"), s.change, false)
		})
	}
}

// TestFirstAnswerSeeded plays random comebacks with a reachable peer, under steady writes.
func TestFirstAnswerSeeded(t *testing.T) {
	t.Parallel()
	for seed := range tier.Size[uint64](2, 50) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				r := rand.New(rand.NewPCG(seed, 0))
				s := newScene(t, c, slog.New(slog.DiscardHandler))
				s.busy = seed%2 == 1
				for i := 0; i < tier.Size(3, 20) && !t.Failed(); i++ {
					way := comeback{
						crash: r.IntN(2) == 0, wipe: r.IntN(6) == 0, rejoinOnly: r.IntN(5) == 0,
						down:    []time.Duration{0, 0, time.Second, 5 * time.Second, time.Minute}[r.IntN(5)],
						latency: time.Duration(r.Int64N(int64(time.Millisecond) << r.IntN(8))),
					}
					way.join = way.wipe || r.IntN(2) == 0
					way.name = fmt.Sprintf("comeback %d, %+v", i, way)
					s.play(way)
				}
			})
		})
	}
}

// A scene is a cluster in which the node subject goes away and returns.
type scene struct {
	t       *testing.T
	cluster *nodetest.Cluster
	// peer makes the changes, witness keeps it company, and victim has a service and dies.
	peer, witness, victim, subject *nodetest.Machine

	change        int  // number of the latest change
	busy          bool // the peer keeps writing while the subject returns
	probes        []probe
	stopEndpoints func()
}

// victimPort is the port of the instance that must never be reported as passing.
const victimPort = 60000

func newScene(t *testing.T, c *nodetest.Cluster, log *slog.Logger) *scene {
	all := c.Form(nodetest.Shape{Servers: 1, Agents: 3, Configure: func(cfg *node.Config) { cfg.Logger = log }})
	s := &scene{t: t, cluster: c, peer: all[0], witness: all[1], victim: all[2], subject: all[3], probes: slices.Clone(probes)}
	c.CreateStrong("strong", 1)
	s.makeChange()
	s.check(s.victim.Node.Services().Register(t.Context(), client.Service{Name: "web", Port: victimPort}, nil))
	nodetest.Settle(time.Second)
	s.killVictim()
	s.serveEndpoints()
	t.Cleanup(func() { s.stopEndpoints() })
	return s
}

func (s *scene) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// killVictim crashes the victim, and waits until the subject's peers know.
func (s *scene) killVictim() {
	s.victim.Crash()
	for _, m := range []*nodetest.Machine{s.peer, s.witness} {
		nodetest.Await(s.t, m.Name()+" sees the victim fail", func() bool {
			members, _ := m.Node.Members(s.t.Context())
			return slices.ContainsFunc(members, func(m client.Member) bool { return m.Name == s.victim.Name() && m.Status == client.MemberFailed })
		})
	}
	nodetest.Settle(time.Second)
}

// makeChange changes everything that the probes read, and waits until the subject's peers have it.
func (s *scene) makeChange() {
	ctx, n := s.t.Context(), s.peer.Node
	previous, change := fmt.Sprint(s.change), fmt.Sprint(s.change+1)
	s.change++
	put := func(keyspace, key string, o *client.PutOptions) client.Keyspace {
		ks, err := n.Keyspace(ctx, keyspace)
		s.check(err)
		_, err = ks.Put(ctx, key, []byte(change), o)
		s.check(err)
		return ks
	}
	put("ks", "k", nil)
	put("ks", "ephemeral", &client.PutOptions{Ephemeral: true})
	_, err := put("ks", "only/"+change, nil).Delete(ctx, "only/"+previous, nil)
	s.check(err)
	put("new-"+change, "k", nil)
	put("strong", "k", nil)
	if s.change > 2 {
		s.check(n.RemoveKeyspace(ctx, fmt.Sprint("new-", s.change-2)))
	}
	s.check(n.Services().Register(ctx, client.Service{Name: "web", Port: s.change}, nil))
	for _, name := range []string{"ks", "new-" + change, "_keyspaces", client.ServicesKeyspace} {
		nodetest.AwaitConverged(s.t, name, s.peer, s.witness)
	}
}

// play takes the subject away and brings it back. It returns how long the subject took to
// become ready.
func (s *scene) play(way comeback) time.Duration {
	ctx, m := s.t.Context(), s.subject
	long := way.down >= time.Minute && !way.rejoinOnly
	if long {
		s.victim.Start()
		nodetest.AwaitReady(s.t, s.peer, s.witness, s.victim, m)
	}
	nodetest.Settle(time.Second) // what the subject knows reaches its disk

	if way.rejoinOnly {
		s.check(m.Node.LeaveKeyspace(ctx, "ks", false))
	} else if s.stopEndpoints(); way.crash {
		m.Crash()
	} else {
		m.Stop()
	}
	if long {
		s.killVictim()
	}
	s.makeChange()
	nodetest.Settle(way.down)
	if way.rejoinOnly {
		nodetest.Settle(time.Second) // the subject receives the changes of its other keyspaces
	}

	s.setLatency(way.latency)
	defer s.setLatency(0)
	if s.busy {
		defer s.keepWriting()()
	}
	if way.rejoinOnly {
		s.check(m.Node.JoinKeyspace(ctx, "ks"))
		s.askAll(way.name, s.change, false)
		return 0
	}
	if way.wipe {
		m.Disk.Wipe()
	}
	if m.Config.Join = nil; way.join {
		m.Config.Join = []string{s.peer.Node.MeshAddr()}
	}
	if way.noPeer {
		s.cluster.Net.Isolate(m.Name())
	}
	m.Start()
	s.serveEndpoints()
	if way.noPeer {
		nodetest.Settle(10 * time.Second)
		if _, err := httpGet(ctx, m, m.Node.APIAddr(), "/readyz"); err == nil {
			s.t.Errorf("%s: a node that is cut off is ready", way.name)
		}
		s.askAll(way.name+", while cut off", s.change-1, true)
		s.cluster.Net.Heal()
	}
	took := s.awaitReady(way.name, way.latency)
	s.askAll(way.name, s.change, false)
	return took
}

// awaitReady returns how long the subject took to become ready.
func (s *scene) awaitReady(when string, latency time.Duration) time.Duration {
	// Poll much more often than WaitReady, whose delays would hide a short window.
	start := time.Now()
	for reasons := s.subject.Node.NotReady(); len(reasons) > 0; reasons = s.subject.Node.NotReady() {
		if time.Since(start) > time.Minute {
			s.t.Fatalf("%s: not ready: %q", when, reasons)
		}
		time.Sleep(max(nodetest.Latency, latency/4, time.Since(start)/200))
	}
	return time.Since(start)
}

func (s *scene) setLatency(d time.Duration) {
	for _, m := range []*nodetest.Machine{s.peer, s.witness} {
		s.cluster.Net.SetDelay(testnet.Route{From: m.Name(), To: s.subject.Name()}, nodetest.Latency+d)
		s.cluster.Net.SetDelay(testnet.Route{From: s.subject.Name(), To: m.Name()}, nodetest.Latency+d)
	}
}

// keepWriting writes to the keyspace at the peer until the returned function is called.
func (s *scene) keepWriting() (stop func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	ks, err := s.peer.Node.Keyspace(ctx, "ks")
	s.check(err)
	var wg sync.WaitGroup
	wg.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			if _, err := ks.Put(s.t.Context(), fmt.Sprint("load/", i%10), nil, nil); err != nil {
				s.t.Error(err)
			}
			time.Sleep(10 * time.Millisecond)
		}
	})
	return func() { cancel(); wg.Wait() }
}

// askAll sends all probes to the subject at the same instant.
func (s *scene) askAll(when string, change int, cutOff bool) {
	ctx, cancel := context.WithTimeout(s.t.Context(), 30*time.Second)
	defer cancel()
	want := fmt.Sprint(change)
	var wg sync.WaitGroup
	for _, p := range s.probes {
		wg.Go(func() {
			switch got, err := p.ask(ctx, s.subject, want); {
			case cutOff && !p.stored:
				if err == nil {
					s.t.Errorf("%s: %s answers %q, want an error", when, p.name, got)
				}
			case err != nil || got != want:
				s.t.Errorf("%s: %s answers %q, %v; want %q", when, p.name, got, err, want)
			}
		})
	}
	wg.Wait()
}

// serveEndpoints serves the other protocols at the subject, on their default ports.
func (s *scene) serveEndpoints() {
	n, log := s.subject.Node, slog.New(slog.DiscardHandler)
	consulServer, err := consul.New(n, consul.Options{Keyspace: "strong", Datacenter: "dc1", Logger: log})
	s.check(err)
	redisServer, err := redis.NewServer(n.API(), redis.Options{Keyspace: "ks", Logger: log})
	s.check(err)
	resolver, err := dns.NewServer(dns.Options{Catalog: dnsCatalog(n), Datacenter: "dc1"})
	s.check(err)
	udp, err := listenUDP(virtualSystem{s.subject}, s.subject.Host.Addr(8600), nil)
	s.check(err)

	var wg sync.WaitGroup
	var endpoints []*endpoint
	listen := func(port uint16) *endpoint {
		ln, err := s.subject.Host.ListenTCP(s.subject.Host.Addr(port))
		s.check(err)
		endpoints = append(endpoints, &endpoint{listener: ln, timeout: time.Second})
		return endpoints[len(endpoints)-1]
	}
	listen(8500).serve(&wg, consulServer, log)
	listen(6379).serve(&wg, redisServer, log)
	listen(2379).serve(&wg, etcd.New(etcd.Options{API: n.API(), Cluster: n, Keyspace: "strong", ClusterID: n.ClusterID(), Name: n.Name(), Logger: log}), log)
	ctx, stop := context.WithCancel(context.Background())
	e := listen(8600)
	e.serve(&wg, &dnsServer{run: func() { resolver.Serve(ctx, udp, e.listener) }, stop: stop}, log)
	s.stopEndpoints = sync.OnceFunc(func() {
		for _, e := range endpoints {
			e.close()
		}
		wg.Wait()
	})
}

func formatPorts(ports []int) string { return strings.Trim(fmt.Sprint(ports), "[]") }

func embeddedGet(ctx context.Context, m *nodetest.Machine, keyspace, key string) (string, error) {
	ks, err := m.Node.Keyspace(ctx, keyspace)
	if err != nil {
		return "", err
	}
	e, err := ks.Get(ctx, key, nil)
	return string(e.Value), err
}

// watchSnapshot returns the values that a remote client's watch delivers before it is synced.
func watchSnapshot(ctx context.Context, m *nodetest.Machine, _ string) (values string, err error) {
	c, err := client.Dial(ctx, m.Node.APIAddr(), &client.DialOptions{DialTo: m.Host.DialTCP})
	if err != nil {
		return "", err
	}
	defer c.Close()
	w, err := client.NewKeyspace(c, "ks").Watch(ctx, "only/", nil)
	if err != nil {
		return "", err
	}
	defer w.Close()
	for {
		ev, err := w.Next(ctx)
		if err != nil || ev.Type == client.EventSynced {
			return values, err
		}
		values += string(ev.Entry.Value)
	}
}

func httpGet(ctx context.Context, m *nodetest.Machine, addr, path string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+path, nil)
	if err != nil {
		return "", err
	}
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) { return m.Host.DialTCP(ctx, addr) }
	resp, err := (&http.Transport{DialContext: dial, DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	switch resp.StatusCode {
	case http.StatusOK:
		return string(body), err
	case http.StatusNotFound:
		return "not found", err // a claim, unlike other failures
	}
	return "", fmt.Errorf("%s: %s", resp.Status, body)
}

func dnsPorts(ctx context.Context, m *nodetest.Machine, _ string) (string, error) {
	conn, err := m.Host.DialTCP(ctx, m.Host.Addr(8600))
	if err != nil {
		return "", err
	}
	defer conn.Close()
	reply, _, err := (&miekg.Client{Timeout: 10 * time.Second}).ExchangeWithConn(new(miekg.Msg).SetQuestion("web.service.consul.", miekg.TypeSRV), &miekg.Conn{Conn: conn})
	if err != nil {
		return "", err
	}
	if reply.Rcode != miekg.RcodeSuccess {
		return "", errors.New(miekg.RcodeToString[reply.Rcode])
	}
	var ports []int
	for _, rr := range reply.Answer {
		ports = append(ports, int(rr.(*miekg.SRV).Port))
	}
	return formatPorts(ports), nil
}

func etcdGet(ctx context.Context, m *nodetest.Machine, _ string) (values string, err error) {
	conn, err := grpc.NewClient("passthrough:///"+m.Host.Addr(2379), grpc.WithContextDialer(m.Host.DialTCP), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return "", err
	}
	defer conn.Close()
	r, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("k")})
	for _, kv := range r.GetKvs() {
		values += string(kv.Value)
	}
	return values, err
}

func redisGet(ctx context.Context, m *nodetest.Machine, change string) (string, error) {
	conn, err := m.Host.DialTCP(ctx, m.Host.Addr(6379))
	if err != nil {
		return "", err
	}
	defer conn.Close()
	fmt.Fprintf(conn, "GET only/%s\r\n", change)
	in := bufio.NewReader(conn)
	line, err := in.ReadString('\n')
	if err == nil && line[0] == '$' && line[1] != '-' {
		line, err = in.ReadString('\n')
	}
	return strings.TrimSpace(line), err
}
