package node

import (
	"context"
	"errors"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/node/holdings"
)

// RemoveUpToDrop removes the first generation of an eventual keyspace. It calls f when the removal is on
// disk, and the replica has not been dropped yet.
func RemoveUpToDrop(n *Node, name string, f func()) (err error) {
	ctx := context.Background()
	n.replicas.Exclusive(func() {
		rm := client.RemovedKeyspace{Name: name, Mode: client.ModeEventual, At: time.Now(), Until: time.Now().Add(time.Hour)}
		err = errors.Join(n.registry.DeleteClaims(ctx, name), n.registry.Write(name, holdings.Life{Generation: 1, Removed: true}), n.registry.PutRemoval(ctx, &rm, true))
		f()
	})
	return err
}
