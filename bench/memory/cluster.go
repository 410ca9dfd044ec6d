package main

import (
	"cmp"
	"context"
	"crypto/sha512"
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/freeport"
)

const (
	keyspace             = "bench"
	keyBytes, valueBytes = 32, 100
	writers              = 256
)

// entry returns key number i and its value. Keys are hashes, so they share no prefix and
// are not written in order.
func entry(i int) (key string, value []byte) {
	sum := sha512.Sum512([]byte(strconv.Itoa(i)))
	text := hex.AppendEncode(nil, sum[:])
	return string(text[:keyBytes]), text[len(text)-valueBytes:]
}

// An agent is one "meshkv agent" process, and a client that stays connected to it.
type agent struct {
	process
	client *client.Client
	ks     client.Keyspace
}

// A cluster is a set of agents. Its first agent receives the writes.
type cluster struct {
	agents   []*agent
	watching sync.WaitGroup
}

// start starts n agents. The caller must stop the cluster even if start fails.
func (c *cluster) start(ctx context.Context, b *bench, dir string, n int) error {
	addrs, err := freeport.Addrs(2 * n)
	if err != nil {
		return err
	}
	for i := range n {
		a, name := new(agent), fmt.Sprintf("n%d", i+1)
		c.agents = append(c.agents, a)
		data := dir + "-" + name
		args := []string{"agent", "--name", name, "--data-dir", data, "--bind", addrs[2*i], "--http", addrs[2*i+1], "--log-level", "error"}
		if i > 0 {
			args = append(args, "--join", addrs[0])
		} else if b.strong {
			args = append(args, "--server", "--bootstrap-servers", name)
		}
		if err := a.start(data, b.meshkv, args...); err != nil {
			return err
		}
		if err := a.connect(ctx, addrs[2*i+1]); err != nil {
			return err
		}
	}
	first := c.agents[0]
	if b.strong {
		spec := client.KeyspaceSpec{Name: keyspace, Mode: client.StrongMode}
		if err := retry(ctx, func(ctx context.Context) error { return first.client.CreateKeyspace(ctx, spec) }); err != nil {
			return err
		}
	}
	if b.watched {
		return c.watch(ctx)
	}
	return nil
}

func (a *agent) connect(ctx context.Context, addr string) error {
	err := retry(ctx, func(ctx context.Context) (err error) {
		a.client, err = client.Dial(ctx, addr, nil)
		return err
	})
	if err == nil {
		err = retry(ctx, a.client.WaitReady)
	}
	if err == nil {
		a.ks, err = a.client.Keyspace(ctx, keyspace)
	}
	return err
}

// watch reads and discards the events of the whole keyspace until the cluster stops.
func (c *cluster) watch(ctx context.Context) error {
	w, err := c.agents[0].ks.Watch(ctx, "", nil)
	if err != nil {
		return err
	}
	c.watching.Go(func() {
		defer w.Close()
		for err == nil {
			_, err = w.Next(ctx)
		}
	})
	return nil
}

func (c *cluster) stop() {
	for _, a := range c.agents {
		if a.client != nil {
			a.client.Close()
		}
		a.stop()
	}
	c.watching.Wait()
}

func (c *cluster) putAll(ctx context.Context, keys int) error {
	return forEach(ctx, keys, func(i int) error {
		key, value := entry(i)
		_, err := c.agents[0].ks.Put(ctx, key, value, nil)
		return err
	})
}

// deleteAll deletes the keys in random order, which fragments the heap and the database
// file more than the order of insertion would.
func (c *cluster) deleteAll(ctx context.Context, keys int) error {
	order := rand.Perm(keys)
	return forEach(ctx, keys, func(i int) error {
		key, _ := entry(order[i])
		_, err := c.agents[0].ks.Delete(ctx, key, nil)
		return err
	})
}

// forEach calls write concurrently for 0 to n-1. It repeats the writes that the agent
// rejects as overloaded.
func forEach(ctx context.Context, n int, write func(i int) error) error {
	errs := make([]error, writers)
	var running sync.WaitGroup
	for w := range writers {
		running.Go(func() {
			for i := w; i < n && errs[w] == nil; {
				if errs[w] = write(i); errors.Is(errs[w], client.ErrOverloaded) {
					errs[w] = wait.Sleep(ctx, 50*time.Millisecond)
				} else {
					i += writers
				}
			}
		})
	}
	running.Wait()
	return cmp.Or(errs...)
}

func (a *agent) checkKeys(ctx context.Context, want int) error {
	info, err := a.ks.Info(ctx)
	if err == nil && info.Keys != want {
		err = fmt.Errorf("an agent has %d keys, want %d", info.Keys, want)
	}
	return err
}

// saveProfiles writes the agent's heap profile and metrics to dir.
func (a *agent) saveProfiles(ctx context.Context, dir, phase string) error {
	for _, what := range []string{client.InspectMetrics, "heap"} {
		data, err := a.client.Inspect(ctx, what)
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, filepath.Base(a.dir)+"-"+phase+"."+what), data, 0o644)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
