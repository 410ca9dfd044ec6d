//go:build linux && integration

package main

import (
	"cmp"
	"flag"
	"math/rand/v2"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/agents"
)

var sharedBinary agents.SharedBinary

func TestMain(m *testing.M) {
	defer sharedBinary.Remove()
	m.Run()
}

var seedFlag = flag.Uint64("partition-seed", 0, "seed for the choice of fault, the sides and the workload (0: random)")

// testSeed returns the seed of a test, and logs the command that repeats it.
func testSeed(t *testing.T) uint64 {
	seed := cmp.Or(*seedFlag, rand.Uint64())
	t.Logf("again: go test -tags integration ./jepsen/partition -run %s -args -partition-seed %d", t.Name(), seed)
	return seed
}
