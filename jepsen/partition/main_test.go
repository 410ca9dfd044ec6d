//go:build linux && integration

package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"testing"

	"github.com/meshkv/meshkv/jepsen/process"
)

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "meshkv-partition-test-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	program = sync.OnceValues(func() (string, error) { return process.Build(context.Background(), dir, "") })
	code := m.Run()
	os.RemoveAll(dir)
	os.Exit(code)
}

// program builds meshkv, once for all tests.
var program func() (string, error)

var seedFlag = flag.Uint64("partition-seed", 0, "seed of the trouble, the sides and the workload (0: a new one)")

// testSeed returns the seed of a test, and logs the command that repeats it.
func testSeed(t *testing.T) uint64 {
	seed := cmp.Or(*seedFlag, rand.Uint64())
	t.Logf("again: go test -tags integration ./jepsen/partition -run %s -args -partition-seed %d", t.Name(), seed)
	return seed
}
