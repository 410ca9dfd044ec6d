package main

import (
	"context"
	"fmt"
	"runtime"
	"time"

	"github.com/meshkv/meshkv/bench/internal/results"
	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/node"
)

// heap measures the per-key heap overhead of an in-memory node, excluding keys and
// values. It does so on the node that made the puts, and on one that received them
// through anti-entropy. With -rest, it measures again after both have been idle.
func (b bench) heap(n int) error {
	before := heapInUse()
	source, ks, err := b.start(node.DurabilityMemory, "")
	if err != nil {
		return err
	}
	defer source.Stop(context.Background())
	const keyBytes = 32
	report := func(id, how string, used int64) error {
		perKey := float64(used) / float64(n)
		fmt.Printf("heap, %d keys of %d B with %d B, %s: %.0f B a key beyond key and value\n",
			n, keyBytes, valueBytes, how, perKey-keyBytes-valueBytes)
		return b.results.Append(results.Result{Name: fmt.Sprintf("Heap/%s/keys=%d", id, n), Value: perKey, Unit: "B/key"})
	}
	if err := load(ks, keys(n), loadWriters); err != nil {
		return err
	}
	loaded := heapInUse()
	if err := report("written", "put here", loaded-before); err != nil {
		return err
	}
	joiner, copied, err := b.startJoiner(source, "joiner")
	if err != nil {
		return err
	}
	defer joiner.Stop(context.Background())
	if err := awaitEqual(ks, copied); err != nil {
		return err
	}
	if err := report("synced", "received by anti-entropy", heapInUse()-loaded); err != nil || b.rest == 0 {
		return err
	}
	time.Sleep(b.rest)
	return report("idle", fmt.Sprintf("mean of both nodes after %s", b.rest), (heapInUse()-before)/2)
}

// heapInUse returns the bytes of reachable heap. By then, the benchmark's own slice of
// keys is garbage.
func heapInUse() int64 {
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// startJoiner starts an empty node that joins the cluster of source.
func (b bench) startJoiner(source *node.Node, name string) (*node.Node, client.Keyspace, error) {
	ctx := context.Background()
	n, err := node.Start(ctx, node.Config{
		Name: name, Bind: "127.0.0.1:0", HTTP: "off", Durability: node.DurabilityMemory, Join: []string{source.MeshAddr()},
	})
	if err != nil {
		return nil, nil, fmt.Errorf("start %s: %w", name, err)
	}
	ks, err := n.Keyspace(ctx, "bench")
	if err != nil {
		return nil, nil, fmt.Errorf("open keyspace: %w", err)
	}
	return n, ks, nil
}
