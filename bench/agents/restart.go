package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// measureRestart restarts the last -restart agents together. It prints how long it takes
// until they are ready and list all members as alive, and until the cluster is idle again.
func (c *cluster) measureRestart(ctx context.Context) error {
	if c.restart == 0 {
		return nil
	}
	begin := time.Now()
	errs := make([]error, c.restart)
	var restarts sync.WaitGroup
	for i, a := range c.agents[len(c.agents)-c.restart:] {
		restarts.Go(func() { errs[i] = c.restartAgent(ctx, a) })
	}
	restarts.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	fmt.Printf("restarted %d together: all are ready and list all members after %.1f s\n", c.restart, time.Since(begin).Seconds())
	return c.awaitIdle(ctx, begin, "the restarts")
}

func (c *cluster) restartAgent(ctx context.Context, a *agents.Agent) error {
	if err := a.Stop(); err != nil {
		return err
	}
	if err := a.Start(); err != nil {
		return err
	}
	if err := setAffinity(a, c.processors); err != nil {
		return err
	}
	return a.Await(ctx, c.limit, "it is ready and lists all members", func(ctx context.Context) error {
		if err := a.Ready(ctx); err != nil {
			return err
		}
		members, err := a.Members(ctx)
		if alive := len(members["alive"]); err == nil && alive < len(c.agents) {
			err = fmt.Errorf("%d of %d members are alive", alive, len(c.agents))
		}
		return err
	})
}
