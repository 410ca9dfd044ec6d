package node_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// A client uses a strong keyspace through a plain member, which enforces the client's
// permissions. Administrative operations require a server, and a node's local socket
// needs no credentials.
func TestPermissionsAcrossNodes(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		ctx := within(t, 2*time.Minute)
		server := cluster.Start(node.Config{Name: "s1", Init: true})
		member := cluster.Start(node.Config{Name: "n1", Join: []string{server.JoinAddr(false)}})
		operator, local := socketClient(t, server), socketClient(t, member)
		createStrong(t, operator, "s", 1)
		access, err := operator.ChangeAccess(ctx, "web", client.AccessChange{Read: []string{"s"}, Write: []string{"s/mine/"}, Admin: []string{"s"}, Token: true})
		if err != nil {
			t.Fatal(err)
		}
		nodetest.Settle(time.Second) // the access token reaches the member
		web := member.Client(&client.DialOptions{AccessToken: access.Token, FailFast: true})
		s := openAt(t, web, "s")
		if _, err := s.Put(ctx, "mine/a", []byte("a value"), nil); err != nil {
			t.Errorf("an allowed put: %v", err)
		}
		if _, err := s.Put(ctx, "other", nil, nil); !errors.Is(err, client.ErrDenied) {
			t.Errorf("put outside the permitted prefix: got %v, want ErrDenied", err)
		}
		if e, err := s.Get(ctx, "mine/a", nil); err != nil || string(e.Value) != "a value" {
			t.Errorf("get: got %q, %v", e.Value, err)
		}
		if err := web.RemoveKeyspace(ctx, "s"); !errors.Is(err, client.ErrDenied) || !strings.Contains(err.Error(), "s1") {
			t.Errorf("administrative call at a plain member: got %v, want ErrDenied that names a server", err)
		}
		if _, err := local.ChangeAccess(ctx, "more", client.AccessChange{Read: []string{"s"}}); !errors.Is(err, client.ErrDenied) || !strings.Contains(err.Error(), "s1") {
			t.Errorf("access change at a plain member: got %v, want ErrDenied that names a server", err)
		}
		if _, err := local.Status(ctx); err != nil {
			t.Errorf("status over the socket: %v", err)
		}
		log, err := os.ReadFile(filepath.Join(server.Disk.Dir, "audit.log"))
		if err != nil || !strings.Contains(string(log), `"call":"change access"`) || strings.Contains(string(log), access.Token[5:]) {
			t.Errorf("the audit log: %s, %v", log, err)
		}
	})
}

// A prefixedKeyspace confines its watches to a prefix.
type prefixedKeyspace struct {
	client.Keyspace
	prefix string
}

func (k prefixedKeyspace) Watch(ctx context.Context, prefix string, o *client.WatchOptions) (client.Watch, error) {
	return k.Keyspace.Watch(ctx, k.prefix+prefix, o)
}

// The watch of client.Contents returns all keys, whatever its prefix.
func TestContentsRequiresReadOnWholeKeyspace(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		server := cluster.Start(node.Config{Name: "s1", Init: true})
		mustPut(t, open(t, server, "ks"), "secret", "1", nil)
		for read, want := range map[string]error{"ks/mine/": client.ErrDenied, "ks": nil} {
			access, err := socketClient(t, server).ChangeAccess(t.Context(), "web", client.AccessChange{Read: []string{read}, Only: true, Token: true})
			if err != nil {
				t.Fatal(err)
			}
			ks := client.NewKeyspace(server.Client(&client.DialOptions{AccessToken: access.Token}), "ks")
			for changes, err := range client.Contents(t.Context(), prefixedKeyspace{ks, "mine/"}) {
				if !errors.Is(err, want) {
					t.Errorf("with read permission on %s: got %v and error %v, want error %v", read, changes, err, want)
				}
			}
		}
	})
}
