package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"sync"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// profile writes consecutive CPU profiles of each agent to dir until the returned
// function is called, and then a heap profile. It does nothing if dir is empty.
func profile(ctx context.Context, c *agents.Cluster, dir, phase string) (stop func()) {
	if dir == "" {
		return func() {}
	}
	parent := ctx
	ctx, cancel := context.WithCancel(ctx)
	var working sync.WaitGroup
	for i, a := range c.Agents {
		working.Go(func() {
			node, err := client.Dial(parent, a.API, nil)
			if err != nil {
				return
			}
			defer node.Close()
			write := func(ctx context.Context, what, name string) error {
				b, err := node.Inspect(ctx, what)
				if err == nil {
					err = os.WriteFile(filepath.Join(dir, fmt.Sprintf("%s-%d-%s.pprof", phase, i, name)), b, 0o644)
				}
				if err != nil && ctx.Err() == nil {
					fmt.Fprintln(os.Stderr, "profile:", err)
				}
				return err
			}
			for n := 0; write(ctx, client.InspectCPU, fmt.Sprintf("%02d", n)) == nil; n++ {
			}
			_ = write(parent, "heap", "heap") // write has printed any error
		})
	}
	return func() { cancel(); working.Wait() }
}
