package main

import (
	"context"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/bench/internal/measure"
	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/agents"
)

const (
	putEvery     = 100 * time.Millisecond
	warmupPuts   = 20 // not measured, because the first puts build the broadcast tree
	measuredPuts = 100
)

// measurePropagation makes puts at the first agent, or with -roam at each agent in turn,
// and prints how long they take to reach the watches at -watched other agents.
func (c *cluster) measurePropagation(ctx context.Context) error {
	if c.watched == 0 {
		return nil
	}
	involved, others := []*agents.Agent{c.agents[0]}, c.agents[1:]
	for i := range c.watched {
		involved = append(involved, others[i*len(others)/c.watched])
	}
	var keyspaces []client.Keyspace
	for _, a := range involved {
		conn, err := client.Dial(ctx, a.Addr(), nil)
		if err != nil {
			return fmt.Errorf("dial %s: %w", a.Name, err)
		}
		defer conn.Close()
		ks, err := conn.Keyspace(ctx, "bench")
		if err != nil {
			return fmt.Errorf("open keyspace: %w", err)
		}
		keyspaces = append(keyspaces, ks)
	}
	p, err := measure.NewPropagation(ctx, keyspaces[0], keyspaces[1:])
	if err != nil {
		return err
	}
	defer p.Close()
	before, err := measure.CPU(c.agents...)
	if err != nil {
		return err
	}
	var last []float64
	for i := range warmupPuts + measuredPuts {
		writer := keyspaces[0]
		if c.roam {
			writer = keyspaces[i%len(keyspaces)]
		}
		_, took, err := p.PutAt(ctx, writer, c.limit)
		if err != nil {
			return err
		}
		if i >= warmupPuts || c.roam {
			last = append(last, took)
		}
		if err := wait.Sleep(ctx, putEvery); err != nil {
			return err
		}
	}
	after, err := measure.CPU(c.agents...)
	if err != nil {
		return err
	}
	fmt.Printf("spread    a put is at the last of %d watches after %.1f ms (p50; p90 %.1f ms); %.2f ms of CPU time per agent and put, idling included\n",
		c.watched, measure.Median(last), measure.Percentile(last, 90), float64((after-before).Microseconds())/1000/float64(len(c.agents)*(warmupPuts+measuredPuts)))
	return nil
}
