package node_test

import (
	"context"
	"errors"
	"fmt"
	"net"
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
	var nodes []*nodetest.Machine
	for i := range count {
		cfg := node.Config{Name: fmt.Sprint("n", i+1)}
		if i > 0 {
			cfg.Join = []string{nodes[0].Node.MeshAddr()}
		}
		nodes = append(nodes, cluster.Start(cfg))
	}
	return nodes
}

// startServer starts the only server of a cluster, with an eventual keyspace
// named "eventual" and a strong one named "strong".
func startServer(t *testing.T, cluster *nodetest.Cluster) *nodetest.Machine {
	t.Helper()
	s := cluster.Start(node.Config{Name: "s1", Server: true, BootstrapServers: []string{"s1"}})
	mustPut(t, open(t, s, "eventual"), "a", "1", nil)
	if err := s.Node.CreateKeyspace(t.Context(), client.KeyspaceSpec{Name: "strong", Mode: "strong", Voters: 1}); err != nil {
		t.Fatal(err)
	}
	return s
}

// strongCluster starts three servers and an agent, and creates a strong keyspace
// through the agent.
func strongCluster(t *testing.T, cluster *nodetest.Cluster, keyspace string) (servers []*nodetest.Machine, agent *nodetest.Machine) {
	t.Helper()
	all := cluster.Form(nodetest.Shape{Servers: 3, Agents: 1})
	servers, agent = all[:3:3], all[3]
	if err := agent.Node.CreateKeyspace(t.Context(), client.KeyspaceSpec{Name: keyspace, Mode: "strong", Voters: 3}); err != nil {
		t.Fatal(err)
	}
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

// drops returns the node's count of discarded frames, records and requests for the given reason.
func drops(t *testing.T, n *nodetest.Machine, reason string) uint64 {
	t.Helper()
	st, err := n.Node.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return st.Drops[reason]
}

// memberStatus returns the status of the named member as n sees it, or "" if n does not know it.
func memberStatus(t *testing.T, n *nodetest.Machine, name string) (s client.MemberStatus) {
	t.Helper()
	members, err := n.Node.Members(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range members {
		if m.Name == name {
			return m.Status
		}
	}
	return ""
}

func openAt(t *testing.T, c client.Cluster, name string) client.Keyspace {
	t.Helper()
	ks, err := c.Keyspace(t.Context(), name)
	if err != nil {
		t.Fatal(err)
	}
	return ks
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
