//go:build integration

package node_test

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// On a node whose disk is full, requests outside a client's permissions still fail with
// ErrDenied.
func TestPermissionsOnAFullDisk(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		disk := mountSmallDisk(t)
		n := cluster.Start(node.Config{Name: "a", Init: true, DataDir: filepath.Join(disk, "data")})
		all := open(t, n, "net")
		for _, key := range []string{"net1/a", "net10/a"} {
			mustPut(t, all, key, "1", nil)
		}
		web, err := socketClient(t, n).ChangeAccess(t.Context(), "web", client.AccessChange{Read: []string{"net/net1/"}, Write: []string{"net/net1/"}, Token: true})
		if err != nil {
			t.Fatal(err)
		}
		own := openAt(t, n.Client(&client.DialOptions{AccessToken: web.Token}), "net")
		fillDisk(t, disk)
		nodetest.Await(t, "writes fail with ErrFull", func() bool {
			_, err := own.Put(t.Context(), "net1/a", []byte(strings.Repeat("x", 4<<10)), nil)
			return errors.Is(err, client.ErrFull)
		})
		if _, err := own.Get(t.Context(), "net1/a", nil); err != nil {
			t.Errorf("get of a permitted key: %v", err)
		}
		_, got := own.Get(t.Context(), "net10/a", nil)
		_, put := own.Put(t.Context(), "net10/a", nil, nil)
		_, deleted := own.Delete(t.Context(), "net10/a", nil)
		_, watched := own.Watch(t.Context(), "net1", nil)
		for what, err := range map[string]error{"get": got, "put": put, "delete": deleted, "watch": watched} {
			if !errors.Is(err, client.ErrDenied) {
				t.Errorf("%s of another key: got %v, want ErrDenied", what, err)
			}
		}
	})
}
