package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/removed"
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

// RemoveAsVersion05 removes a strong keyspace, and writes only the record that version 0.5 writes.
func RemoveAsVersion05(ctx context.Context, n *Node, name string) error {
	e, _ := n.strong.Entry(name)
	rm := client.RemovedKeyspace{Name: name, Mode: client.ModeStrong, Generation: e.Keyspace.Gen, At: time.Now(), Until: time.Now().Add(time.Hour)}
	return errors.Join(n.registry.PutRemoval(ctx, &rm, true), n.admin.Remove(ctx, name, rm.Generation))
}

// TakeRemoved offers n a file of the removal rm, as the given node would, after recording that removal.
func TakeRemoved(ctx context.Context, n *Node, rm client.RemovedKeyspace, from string, writes uint64) error {
	if err := n.registry.PutRemoval(ctx, &rm, false); err != nil {
		return err
	}
	offer := fmt.Sprintf(`{"name":%q,"mode":%q,"generation":%d,"node":%q,"files":[{"writes":%d}]}`, rm.Name, rm.Mode, rm.Generation, from, writes)
	return n.removed.Take(ctx, &client.Call{Past: &client.PastOptions{Cursor: offer}})
}

// KnowsReservations reports whether n has a record of what a removed keyspace's sessions held, from a
// source with the given prefix.
func KnowsReservations(ctx context.Context, n *Node, generation, source string) bool {
	for range n.replicas.Get(holdings.Catalog).Keyspace.List(ctx, holdings.Catalog+"/removal-reserved/"+generation+"/"+source, nil) {
		return true
	}
	return false
}

// BeginRelease does what a release of a reservation does before it frees the blocks of a pool.
func BeginRelease(n *Node, keyspace, name string) error {
	e, _ := n.strong.Entry(keyspace)
	return removed.Reservations(n.registry, n.cfg.now)(keyspace, e.Keyspace.Gen).Release(name)
}
