package main

import (
	"context"
	"os"
	"path/filepath"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/meshkv/meshkv/node"
)

// host uses the version of raft-boltdb that imports go-metrics/compat.
func host(_ context.Context, _ *node.Node) {
	dir := must(os.MkdirTemp("", "host-"))
	defer os.RemoveAll(dir)
	check(must(raftboltdb.NewBoltStore(filepath.Join(dir, "raft.db"))).Close())
}
