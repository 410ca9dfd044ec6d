package node_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// startInMemory starts a node that stores nothing on disk.
func startInMemory(cluster *nodetest.Cluster, cfg node.Config) *nodetest.Machine {
	cfg.Durability = node.DurabilityMemory
	return cluster.Start(cfg)
}

// startNodes starts nodes n1, n2, ..., which all join n1. Unlike Cluster.Form, it
// returns before their initial sync, so tests also cover calls on a node that is still
// joining.
func startNodes(cluster *nodetest.Cluster, count int) []*nodetest.Machine {
	return startNodesWith(cluster, count, node.Config{})
}

// startNodesWith is like startNodes, and bases each node's configuration on cfg.
func startNodesWith(cluster *nodetest.Cluster, count int, cfg node.Config) []*nodetest.Machine {
	nodes := make([]*nodetest.Machine, count)
	for i := range nodes {
		cfg.Name = fmt.Sprint("n", i+1)
		nodes[i] = cluster.Start(cfg)
		cfg.Join = []string{nodes[0].Node.MeshAddr()}
	}
	return nodes
}

// startServer starts the only server of a cluster, with an eventual keyspace
// named "eventual" and a strong one named "strong".
func startServer(t *testing.T, cluster *nodetest.Cluster) *nodetest.Machine {
	t.Helper()
	s := cluster.Start(node.Config{Name: "s1", Server: true, BootstrapServers: []string{"s1"}})
	mustPut(t, open(t, s, "eventual"), "a", "1", nil)
	createStrong(t, s.Node, "strong", 1)
	return s
}

// strongCluster starts three servers and an agent, and creates a strong keyspace
// through the agent.
func strongCluster(t *testing.T, cluster *nodetest.Cluster, keyspace string) (servers []*nodetest.Machine, agent *nodetest.Machine) {
	t.Helper()
	all := cluster.Form(nodetest.Shape{Servers: 3, Agents: 1})
	servers, agent = all[:3:3], all[3]
	createStrong(t, agent.Node, keyspace, 3)
	return servers, agent
}

// socketClient returns a client of the node's local socket, which requires no
// access token. The socket is on the test network and only claims to be a Unix
// socket.
func socketClient(t *testing.T, m *nodetest.Machine) *client.Client {
	t.Helper()
	ln := must(m.Host.ListenTCP(":0"))
	n, served := m.Node, make(chan error, 1)
	go func() { served <- n.ServeLocal(socketListener{ln}) }()
	c, err := client.Dial(t.Context(), "unix:///meshkv.sock", &client.DialOptions{
		Dialer: func(ctx context.Context) (net.Conn, error) { return m.Host.DialTCP(ctx, ln.Addr().String()) },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		c.Close()
		m.Stop()
		if err := <-served; err != nil {
			t.Errorf("serve the socket: %v", err)
		}
	})
	return c
}

// A socketListener makes its connections report a Unix socket as their local address.
type socketListener struct{ net.Listener }

func (l socketListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return socketConn{c}, nil
}

type socketConn struct{ net.Conn }

func (socketConn) LocalAddr() net.Addr { return &net.UnixAddr{Net: "unix", Name: "/meshkv.sock"} }

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// open returns the keyspace through the embedded API of the machine's node.
func open(t *testing.T, m *nodetest.Machine, name string) client.Keyspace {
	t.Helper()
	return openAt(t, m.Node, name)
}

// digest returns the digest of a keyspace as soon as the node has joined it.
func digest(t *testing.T, m *nodetest.Machine, name string) (d client.Digest) {
	t.Helper()
	nodetest.Await(t, m.Name()+" has joined "+name, func() bool {
		var err error
		d, err = open(t, m, name).Digest(t.Context())
		if err != nil && !errors.Is(err, client.ErrJoining) {
			t.Fatalf("digest: %v", err)
		}
		return err == nil
	})
	return d
}

// value returns the value of key, or "error: " and the error.
func value(ks client.Keyspace, key string) string {
	e, err := ks.Get(context.Background(), key, nil)
	if err != nil {
		return "error: " + err.Error()
	}
	return string(e.Value)
}

func mustPut(t *testing.T, ks client.Keyspace, key, value string, o *client.PutOptions) {
	t.Helper()
	if _, err := ks.Put(t.Context(), key, []byte(value), o); err != nil {
		t.Fatalf("put %s: %v", key, err)
	}
}

// holds reports whether the node lists the keyspace, which means that it has a replica.
func holds(t *testing.T, n *nodetest.Machine, name string) bool {
	t.Helper()
	infos, err := n.Node.Keyspaces(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, info := range infos {
		if info.Name == name {
			return true
		}
	}
	return false
}

// nextOf reads events from w until one satisfies cond. It returns the error if the
// watch fails first.
func nextOf(t *testing.T, w client.Watch, cond func(client.Event) bool) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	for {
		ev, err := w.Next(ctx)
		if err != nil || cond(ev) {
			return err
		}
	}
}

func synced(ev client.Event) bool { return ev.Type == client.EventSynced }

// within returns a context that expires after d.
func within(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

// listedMember returns a member as at lists it, or the zero Member.
func listedMember(t *testing.T, at *nodetest.Machine, name string) client.Member {
	t.Helper()
	members, err := at.Node.Members(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if i := slices.IndexFunc(members, func(m client.Member) bool { return m.Name == name }); i >= 0 {
		return members[i]
	}
	return client.Member{}
}

func openAt(t *testing.T, c client.Cluster, name string) client.Keyspace {
	t.Helper()
	ks, err := c.Keyspace(t.Context(), name)
	if err != nil {
		t.Fatal(err)
	}
	return ks
}

func openStrong(t *testing.T, c client.Cluster, name string) client.Strong {
	t.Helper()
	s, err := c.Strong(t.Context(), name)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// createStrong creates a strong keyspace. Unlike Cluster.CreateStrong, it does not wait
// for the other nodes.
func createStrong(t *testing.T, c client.Cluster, name string, voters int) {
	t.Helper()
	if err := c.CreateKeyspace(t.Context(), client.KeyspaceSpec{Name: name, Mode: "strong", Voters: voters}); err != nil {
		t.Fatalf("create keyspace %s: %v", name, err)
	}
}

func mustJoin(t *testing.T, m *nodetest.Machine, keyspace string) {
	t.Helper()
	if err := m.Node.JoinKeyspace(t.Context(), keyspace); err != nil {
		t.Fatalf("join keyspace %s at %s: %v", keyspace, m.Name(), err)
	}
}

func mustRemove(t *testing.T, c client.Cluster, keyspace string) {
	t.Helper()
	if err := c.RemoveKeyspace(t.Context(), keyspace); err != nil {
		t.Fatalf("remove keyspace %s: %v", keyspace, err)
	}
}

func mustDelete(t *testing.T, ks client.Keyspace, key string) {
	t.Helper()
	if _, err := ks.Delete(t.Context(), key, nil); err != nil {
		t.Fatalf("delete %s: %v", key, err)
	}
}

// mustWatch opens a watch, and closes it when the test ends.
func mustWatch(t *testing.T, ks client.Keyspace, prefix string, o *client.WatchOptions) client.Watch {
	t.Helper()
	w, err := ks.Watch(t.Context(), prefix, o)
	if err != nil {
		t.Fatalf("watch %q: %v", prefix, err)
	}
	t.Cleanup(func() { w.Close() })
	return w
}

// awaitWatch is like mustWatch of all keys, but retries until a replica serves the watch.
func awaitWatch(t *testing.T, ks client.Keyspace) (w client.Watch) {
	t.Helper()
	nodetest.AwaitNil(t, func() (err error) {
		w, err = ks.Watch(t.Context(), "", nil)
		return err
	})
	t.Cleanup(func() { w.Close() })
	return w
}

// skipToSynced discards the events of w up to and including EventSynced.
func skipToSynced(t *testing.T, w client.Watch) {
	t.Helper()
	if err := nextOf(t, w, synced); err != nil {
		t.Fatal(err)
	}
}

// awaitValue waits until key has the value want.
func awaitValue(t *testing.T, ks client.Keyspace, key, want string) {
	t.Helper()
	nodetest.Await(t, key+" is "+want, func() bool { return value(ks, key) == want })
}

func statusOf(t *testing.T, m *nodetest.Machine) client.Status {
	t.Helper()
	st, err := m.Node.Status(t.Context())
	if err != nil {
		t.Fatalf("status of %s: %v", m.Name(), err)
	}
	return st
}

// callHTTP sends a request to the node's HTTP API, and returns the response's status and body.
func callHTTP(t *testing.T, m *nodetest.Machine, method, path, body string) (code int, text string) {
	t.Helper()
	req := must(http.NewRequestWithContext(t.Context(), method, "http://"+m.Node.APIAddr()+path, strings.NewReader(body)))
	resp, err := m.HTTPClient().Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	return resp.StatusCode, string(must(io.ReadAll(resp.Body)))
}
