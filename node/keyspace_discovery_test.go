package node_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node"
)

// A node that has just started writes to an existing strong keyspace that it has not
// heard of yet, instead of creating an eventual one of that name. So do handles that
// were opened before it learned of the keyspace.
func TestNewNodeFindsStrongKeyspace(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		ctx := within(t, 2*time.Minute)
		s := startServer(t, cluster)
		for i := range 10 {
			n := startInMemory(cluster, node.Config{Name: fmt.Sprintf("n%d", i), Join: []string{s.Node.MeshAddr()}})
			for name, c := range map[string]client.Cluster{"embedded": n.Node, "remote": n.Client(nil)} {
				ks := openAt(t, c, "strong")
				want := n.Name() + name
				var v client.Version
				var err error
				nodetest.Await(t, "the node knows a server", func() bool {
					v, err = ks.Put(ctx, "key", []byte(want), nil)
					return !errors.Is(err, client.ErrUnavailable)
				})
				if err != nil || v.Inc != 0 {
					t.Fatalf("%s put: version %v, %v; want a revision", name, v, err)
				}
				if got := value(open(t, s, "strong"), "key"); got != want {
					t.Errorf("%s put at the new node: the server has %q, want %q", name, got, want)
				}
				if got := value(ks, "key"); got != want {
					t.Errorf("%s get: got %q, want %q", name, got, want)
				}
			}
			if all := n.Node.Warnings(); len(all) > 0 {
				t.Errorf("warnings: %q", all)
			}
		}
	})
}

// Once CreateKeyspace has returned on one node, writes on every other node go to the
// new strong keyspace.
func TestCreatedKeyspaceIsKnownEverywhere(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		ctx := within(t, 2*time.Minute)
		s := startServer(t, cluster)
		var nodes []*nodetest.Machine
		for i := range 3 {
			nodes = append(nodes, startInMemory(cluster, node.Config{Name: fmt.Sprintf("n%d", i), Join: []string{s.Node.MeshAddr()}}))
		}
		nodetest.AwaitReady(t, cluster.Machines()...)
		for i := range 20 {
			name := fmt.Sprintf("ks%d", i)
			createStrong(t, nodes[0].Node, name, 1)
			for _, n := range nodes[1:] {
				if v, err := open(t, n, name).Put(ctx, "key", nil, nil); err != nil || v.Inc != 0 {
					t.Errorf("put into %s at %s: version %v, %v; want a revision", name, n.Name(), v, err)
				}
			}
		}
	})
}

// A missing keyspace has an error of its own, which a node returns only once the
// keyspace registry has synced.
func TestNoKeyspace(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		a := startInMemory(cluster, node.Config{Name: "a"})
		for name, c := range map[string]client.Cluster{"embedded": a.Node, "remote": a.Client(nil)} {
			s := openStrong(t, c, "none")
			if _, err := s.Get(t.Context(), "key", nil); !errors.Is(err, client.ErrNoKeyspace) || !errors.Is(err, client.ErrNotFound) {
				t.Errorf("%s: got %v, want ErrNoKeyspace", name, err)
			}
		}
		mustPut(t, open(t, a, "ks"), "key", "1", nil)
		if _, err := a.Client(nil).Keyspace(t.Context(), "ks"); err != nil {
			t.Fatal(err)
		}
		if _, err := openAt(t, a.Client(nil), "ks").Get(t.Context(), "other", nil); !errors.Is(err, client.ErrNotFound) || errors.Is(err, client.ErrNoKeyspace) {
			t.Errorf("missing key: got %v, want ErrNotFound only", err)
		}
		cluster.Net.Partition([]string{"a"}, []string{"b"})
		b := startInMemory(cluster, node.Config{Name: "b", Join: []string{a.Node.MeshAddr()}})
		if _, err := openAt(t, b.Client(nil), "ks").Get(t.Context(), "key", nil); !errors.Is(err, client.ErrJoining) {
			t.Errorf("node that has not reached a peer: got %v, want ErrJoining", err)
		}
	})
}

func TestNewNodeChangesSettingsOfStrongKeyspace(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := startServer(t, cluster)
		start := func(name string) *nodetest.Machine {
			cluster.Net.SetDelay(testnet.Route{From: s.Name(), To: name}, 50*time.Millisecond)
			return startInMemory(cluster, node.Config{Name: name, Join: []string{s.Node.MeshAddr()}})
		}
		ctx := t.Context()
		if _, err := start("a1").Node.ChangeSettings(ctx, "strong", client.SettingsChange{MaxKeys: new(int64(9))}); !errors.Is(err, client.ErrNeedsEventual) {
			t.Errorf("limit the keys: got %v, want ErrNeedsEventual", err)
		}
		if _, err := start("a2").Node.ChangeSettings(ctx, "strong", client.SettingsChange{History: new("1h")}); err != nil {
			t.Errorf("set the history: %v", err)
		}
		move := &client.Call{Op: client.OpMoveConsulPrefix, Keyspace: "strong", Key: "consul/app/"}
		if _, err := start("a3").Client(nil).Call(ctx, move); err == nil || !strings.Contains(err.Error(), "choose an eventual keyspace") {
			t.Errorf("move a Consul prefix: got %v, want a refusal before the move starts", err)
		}
	})
}

func TestNewNodeRejectsInvalidKeyspaceNameAtOnce(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := startServer(t, cluster)
		cluster.Net.SetDelay(testnet.Route{From: s.Name(), To: "a"}, 50*time.Millisecond)
		a := startInMemory(cluster, node.Config{Name: "a", Join: []string{s.Node.MeshAddr()}})
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if _, err := a.Node.Settings(ctx, "a/b"); !errors.Is(err, client.ErrBadRequest) {
			t.Errorf("Settings: got %v, want ErrBadRequest", err)
		}
		if _, err := a.Node.ChangeSettings(ctx, "a/b", client.SettingsChange{MaxKeys: new(int64(9))}); !errors.Is(err, client.ErrBadRequest) {
			t.Errorf("ChangeSettings: got %v, want ErrBadRequest", err)
		}
	})
}
