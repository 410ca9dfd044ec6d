package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
)

const (
	putEvery     = 100 * time.Millisecond
	warmupPuts   = 20 // not measured, because the first puts build the broadcast tree
	measuredPuts = 100
)

// measurePropagation makes puts at the first agent, and prints how long they take to
// reach the watches at -watched other agents.
func (c *cluster) measurePropagation(ctx context.Context) error {
	if c.watched == 0 {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	seen := make(chan string, c.watched)
	errs := make(chan error, c.watched)
	others := c.agents[1:]
	for i := range c.watched {
		ks, end, err := open(ctx, others[i*len(others)/c.watched])
		if err != nil {
			return err
		}
		defer end()
		w, err := ks.Watch(ctx, "p/", nil)
		if err != nil {
			return fmt.Errorf("watch: %w", err)
		}
		defer w.Close()
		for synced := false; !synced; {
			ev, err := w.Next(ctx)
			if err != nil {
				return fmt.Errorf("watch: %w", err)
			}
			synced = ev.Type == client.EventSynced
		}
		go func() {
			for {
				ev, err := w.Next(ctx)
				if err != nil {
					errs <- err
					return
				}
				if ev.Type == client.EventPut {
					seen <- ev.Entry.Key
				}
			}
		}()
	}
	ks, end, err := open(ctx, c.agents[0])
	if err != nil {
		return err
	}
	defer end()
	before, err := c.cpu()
	if err != nil {
		return err
	}
	var last []float64
	for i := range warmupPuts + measuredPuts {
		key := fmt.Sprintf("p/%06d", i)
		start := time.Now()
		if _, err := ks.Put(ctx, key, make([]byte, 100), nil); err != nil {
			return fmt.Errorf("put: %w", err)
		}
		for range c.watched {
			select {
			case got := <-seen:
				if got != key {
					return fmt.Errorf("saw %s while waiting for %s", got, key)
				}
			case err := <-errs:
				return fmt.Errorf("watch: %w", err)
			case <-time.After(c.limit):
				return fmt.Errorf("put %d did not reach all watches within %s", i, c.limit)
			}
		}
		if i >= warmupPuts {
			last = append(last, time.Since(start).Seconds()*1000)
		}
		if err := wait.Sleep(ctx, putEvery); err != nil {
			return err
		}
	}
	after, err := c.cpu()
	if err != nil {
		return err
	}
	slices.Sort(last)
	fmt.Printf("spread    a put is at the last of %d watches after %.1f ms (p50; p90 %.1f ms); %.2f ms of CPU time per agent and put, idling included\n",
		c.watched, median(last), last[len(last)*9/10], float64((after-before).Microseconds())/1000/float64(c.running()*(warmupPuts+measuredPuts)))
	return nil
}

func open(ctx context.Context, a *agent) (client.Keyspace, func(), error) {
	c, err := client.Dial(ctx, a.api, nil)
	if err != nil {
		return nil, nil, fmt.Errorf("dial %s: %w", a.name, err)
	}
	ks, err := c.Keyspace(ctx, "bench")
	if err != nil {
		c.Close()
		return nil, nil, fmt.Errorf("open keyspace: %w", err)
	}
	return ks, func() { c.Close() }, nil
}
