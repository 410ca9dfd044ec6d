//go:build linux && integration

package main

import (
	"flag"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

var sharedBinary agents.SharedBinary

func TestMain(m *testing.M) {
	defer sharedBinary.Remove()
	m.Run()
}

var seedFlag = flag.Uint64("partition-seed", 0, "seed for the choice of fault, the sides and the workload (0: the test tier's seed)")

// testSeed returns the seed of a test, and logs the command that repeats it.
func testSeed(t *testing.T) uint64 {
	seed := *seedFlag
	if seed == 0 {
		seed = tier.Seed(t)
	}
	t.Logf("again: go test -tags integration ./jepsen/partition -run %s -args -partition-seed %d", t.Name(), seed)
	return seed
}
