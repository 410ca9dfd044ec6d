package consul

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// An agent is a machine that serves the Consul endpoint, and a client on that machine.
type agent struct {
	*nodetest.Machine
	t           *testing.T
	client      *http.Client
	header      http.Header   // sent with every request
	nodeTimeout time.Duration // for the next start
	stop        func()        // stops the endpoint; may be called more than once
}

// startAgents forms a cluster, and serves the endpoint at each of its machines.
func startAgents(t *testing.T, c *nodetest.Cluster, shape nodetest.Shape) (agents []*agent) {
	configure := shape.Configure
	shape.Configure = func(cfg *node.Config) {
		cfg.StrongKeyspaces, cfg.Zone = []string{DefaultKeyspace}, "zone-"+cfg.Name
		if configure != nil {
			configure(cfg)
		}
	}
	for _, m := range c.Form(shape) {
		a := &agent{Machine: m, t: t, client: m.HTTPClient()}
		a.client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
		a.serve()
		agents = append(agents, a)
	}
	nodetest.Settle(time.Second)
	return agents
}

// onThreeAgents runs a test on the server s1 and the other agents a1 and a2.
func onThreeAgents(t *testing.T, test func(t *testing.T, c *nodetest.Cluster, s1, a1, a2 *agent)) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := startAgents(t, c, nodetest.Shape{Servers: 1, Agents: 2})
		test(t, c, all[0], all[1], all[2])
	})
}

func (a *agent) addr() string { return a.Host.Addr(8500) }

// serve starts the endpoint of the machine's current node.
func (a *agent) serve() { a.serveFor(a.Node) }

func (a *agent) serveFor(n Node) {
	ln, err := a.Host.ListenTCP(a.addr())
	if err != nil {
		a.t.Fatal(err)
	}
	s, err := New(n, Options{Keyspace: DefaultKeyspace, Datacenter: "dc1", NodeTimeout: a.nodeTimeout, Domain: "consul", Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		a.t.Fatal(err)
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := s.Serve(ln); err != nil {
			a.t.Errorf("serve: %v", err)
		}
	})
	a.stop = func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		s.Stop(ctx)
		wg.Wait()
	}
	a.t.Cleanup(a.stop)
}

func (a *agent) crash() {
	a.stop()
	a.Crash()
}

func (a *agent) start() {
	a.Start()
	a.serve()
}

// with returns a client of the same agent that sends an additional header.
func (a *agent) with(name, value string) *agent {
	other := *a
	other.header = http.Header{name: {value}}
	return &other
}

type response struct {
	status int
	header http.Header
	body   string
	took   time.Duration
}

func (r response) index() string { return r.header.Get("X-Consul-Index") }

// do sends a request of the form "METHOD PATH [BODY]". A relative path is under /v1/.
func (a *agent) do(request string) response {
	method, rest, _ := strings.Cut(request, " ")
	path, body, _ := strings.Cut(rest, " ")
	if !strings.HasPrefix(path, "/") {
		path = "/v1/" + path
	}
	req, err := http.NewRequest(method, "http://"+a.addr()+path, strings.NewReader(body))
	if err != nil {
		return response{body: err.Error()}
	}
	maps.Copy(req.Header, a.header)
	req.Host = a.header.Get("Host")
	start := time.Now()
	resp, err := a.client.Do(req)
	if err != nil {
		return response{body: err.Error()}
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return response{body: err.Error()}
	}
	return response{resp.StatusCode, resp.Header, string(text), time.Since(start)}
}

// matches reports whether the response fits a pattern of the form "STATUS BODY", in which
// "..." stands for any text.
func (r response) matches(pattern string) bool {
	text := strings.TrimSuffix(strconv.Itoa(r.status)+" "+r.body, " ")
	parts := strings.Split(pattern, "...")
	text, ok := strings.CutPrefix(text, parts[0])
	for i, part := range parts[1:] {
		if i == len(parts)-2 {
			return ok && strings.HasSuffix(text, part)
		}
		var found bool
		_, text, found = strings.Cut(text, part)
		ok = ok && found
	}
	return ok && text == ""
}

// expect sends a request and checks its response; see do and matches.
func (a *agent) expect(request, want string) response {
	a.t.Helper()
	r := a.do(request)
	if !r.matches(want) {
		a.t.Fatalf("%s: %.200s\n got: %d %s\nwant: %s", a.Name(), request, r.status, r.body, want)
	}
	if r.status >= 400 && strings.Contains(r.body, "\n") {
		a.t.Errorf("%.200s: the error has several lines: %s", request, r.body)
	}
	return r
}

// await repeats a request until its response matches.
func (a *agent) await(request, want string) {
	a.t.Helper()
	for deadline := time.Now().Add(2 * time.Minute); time.Now().Before(deadline) && !a.do(request).matches(want); {
		time.Sleep(200 * time.Millisecond)
	}
	a.expect(request, want)
}

// block reads a path, and then starts a blocking query on it. The path must have a query
// string. block fails the test if the query returns within a second.
func (a *agent) block(path string) <-chan response {
	a.t.Helper()
	first := a.expect("GET "+path, "...")
	done := make(chan response, 1)
	go func() { done <- a.do("GET " + path + "&index=" + first.index()) }()
	a.stillBlocked(done)
	return done
}

func (a *agent) stillBlocked(query <-chan response) {
	a.t.Helper()
	if nodetest.Settle(time.Second); len(query) > 0 {
		a.t.Fatalf("the blocking query returned %+v", <-query)
	}
}

// woken checks that a blocking query returns within the given time, with a matching response.
func (a *agent) woken(query <-chan response, within time.Duration, want string) response {
	a.t.Helper()
	select {
	case r := <-query:
		if !r.matches(want) {
			a.t.Fatalf("the blocking query returned %d %s, want %s", r.status, r.body, want)
		}
		return r
	case <-time.After(within):
		a.t.Fatalf("the blocking query did not return %s", want)
		return response{}
	}
}

// session creates a session and returns its ID.
func (a *agent) session(body string) string {
	a.t.Helper()
	return decode[struct{ ID string }](a.t, a.expect("PUT session/create "+body, "200 ...")).ID
}

func decode[T any](t *testing.T, r response) (v T) {
	t.Helper()
	if err := json.Unmarshal([]byte(r.body), &v); err != nil {
		t.Fatalf("%d %s: %v", r.status, r.body, err)
	}
	return v
}
