package node_test

import (
	"errors"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// The first operation of any kind on a name in Config.StrongKeyspaces creates the
// strong keyspace, unless an eventual keyspace already has the name.
func TestImplicitStrongKeyspaces(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		first := map[string]func(c client.Cluster, ks client.Keyspace) error{
			"put": func(_ client.Cluster, ks client.Keyspace) error {
				_, err := ks.Put(t.Context(), "a", nil, nil)
				return err
			},
			"get": func(_ client.Cluster, ks client.Keyspace) error {
				if _, err := ks.Get(t.Context(), "a", nil); !errors.Is(err, client.ErrNotFound) {
					return err
				}
				return nil
			},
			"watch": func(_ client.Cluster, ks client.Keyspace) error {
				w, err := ks.Watch(t.Context(), "", nil)
				if err == nil {
					_, err = w.Next(t.Context())
					w.Close()
				}
				return err
			},
			"info": func(_ client.Cluster, ks client.Keyspace) error {
				_, err := ks.Info(t.Context())
				return err
			},
			"transaction": func(c client.Cluster, ks client.Keyspace) error {
				s, err := c.Strong(t.Context(), ks.Name())
				if err == nil {
					_, err = s.Txn(t.Context(), &client.Txn{Then: []client.TxnOp{{Put: &client.TxnPut{Key: "a"}}}})
				}
				return err
			},
		}
		n := cluster.Start(node.Config{Name: "s1", Server: true, BootstrapServers: []string{"s1"}})
		mustPut(t, open(t, n, "eventual"), "a", "1", nil)
		n.Config.StrongKeyspaces = []string{"eventual", "joined"}
		for name := range first {
			n.Config.StrongKeyspaces = append(n.Config.StrongKeyspaces, name, "remote-"+name)
		}
		n.Restart()
		remote := n.Client(nil)
		for name, do := range first {
			for name, c := range map[string]client.Cluster{name: n.Node, "remote-" + name: remote} {
				ks, err := c.Keyspace(t.Context(), name)
				if err == nil {
					err = do(c, ks)
				}
				if err != nil {
					t.Errorf("%s: %v", name, err)
				}
			}
		}
		if err := n.Node.JoinKeyspace(t.Context(), "joined"); err != nil {
			t.Error(err)
		}
		all, err := n.Node.Keyspaces(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, info := range all {
			if (info.Mode == string(client.ModeEventual)) != (info.Name == "eventual") {
				t.Errorf("keyspace %s has the wrong mode %s", info.Name, info.Mode)
			}
		}
		if want := 1 + 2*len(first); len(all) != want {
			t.Errorf("got %d keyspaces, want %d: %v", len(all), want, all)
		}
		if _, err := n.Node.Settings(t.Context(), "joined"); !errors.Is(err, client.ErrNeedsEventual) { // "meshkv import" relies on this error to detect a strong keyspace
			t.Errorf("settings: got %v, want %v", err, client.ErrNeedsEventual)
		}
		if err := n.Node.CreateKeyspace(t.Context(), client.KeyspaceSpec{Name: "joined"}); !errors.Is(err, client.ErrConflict) {
			t.Errorf("create an eventual keyspace with a strong name: got %v, want %v", err, client.ErrConflict)
		}
	})
}
