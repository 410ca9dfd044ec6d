// Command memory measures the resident memory and the disk space of an agent with default
// settings, while it holds many small keys and after they have been deleted. For
// comparison, it loads the same keys into redis-server.
//
//	make build && go -C bench run ./memory
//
// The runs mostly wait, so they overlap; only one of them loads or deletes keys at a time.
// The command requires Linux, and kills only the processes that it started.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"text/tabwriter"
	"time"

	"github.com/meshkv/meshkv/bench/internal/measure"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// A bench holds the flags, and the state that the runs share.
type bench struct {
	meshkv, redis, profiles string
	keys, agents, runs      int
	idle                    time.Duration
	watched, strong         bool

	busy sync.Mutex // held by the run that is writing
}

// A result holds the figures of one run, in MiB.
type result struct {
	empty, redis        float64 // resident memory of an agent without keys, and of redis-server with them
	loaded, idle        float64 // resident memory right after loading, and after the idle period
	deleted             float64 // resident memory an idle period after the keys were deleted
	dirIdle, dirDeleted float64 // size of the data directory
}

func main() {
	var b bench
	flag.StringVar(&b.meshkv, "meshkv", "../bin/meshkv", "path of the meshkv binary, relative to bench/")
	flag.StringVar(&b.redis, "redis", "redis-server", "the redis-server binary")
	flag.IntVar(&b.keys, "keys", 1_000_000, "number of keys")
	flag.IntVar(&b.agents, "agents", 1, "agents in the cluster; the first receives the writes and is measured")
	flag.IntVar(&b.runs, "runs", 5, "number of runs")
	flag.DurationVar(&b.idle, "idle", 5*time.Minute, "idle period after loading the keys, and again after deleting them")
	flag.BoolVar(&b.watched, "watched", false, "keep a watch open on the keyspace")
	flag.BoolVar(&b.strong, "strong", false, "use a strong keyspace, and make the first agent its only server")
	flag.StringVar(&b.profiles, "profiles", "", "directory for each agent's heap profile and metrics after each idle period")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := b.runAll(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "memory:", err)
		os.Exit(1)
	}
}

func (b *bench) runAll(ctx context.Context) error {
	if b.keys < 1 || b.agents < 1 || b.runs < 1 {
		return errors.New("-keys, -agents and -runs must be positive")
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	results := make([]result, b.runs)
	var runs sync.WaitGroup
	for i := range results {
		runs.Go(func() {
			if err := b.run(ctx, strconv.Itoa(i+1), &results[i]); err != nil {
				cancel(fmt.Errorf("run %d: %w", i+1, err))
			}
		})
	}
	runs.Wait()
	if err := context.Cause(ctx); err != nil {
		return err
	}
	return b.report(results)
}

// run measures one cluster, one agent that stays empty, and one redis-server.
func (b *bench) run(ctx context.Context, name string, r *result) error {
	empty, loaded := cluster{}, cluster{name: name}
	redis := &agents.Daemon{Name: "redis-server", Binary: b.redis}
	defer empty.stop()
	defer loaded.stop()
	defer redis.Kill()
	err := b.exclusively(func() (err error) {
		if err := empty.start(ctx, b, 1); err != nil {
			return err
		}
		if err := loaded.start(ctx, b, b.agents); err != nil {
			return err
		}
		if err := loadRedis(ctx, redis, loaded.launcher.Dir, b.keys); err != nil {
			return err
		}
		if err := loaded.putAll(ctx, b.keys); err != nil {
			return err
		}
		r.loaded, err = measure.ResidentMiB(loaded.agents[0])
		return err
	})
	if err != nil {
		return err
	}
	if r.idle, r.dirIdle, err = b.measureIdle(ctx, &loaded, "loaded", b.keys); err != nil {
		return err
	}
	if r.redis, err = measure.ResidentMiB(redis); err != nil {
		return err
	}
	redis.Kill()
	if err := b.exclusively(func() error { return loaded.deleteAll(ctx, b.keys) }); err != nil {
		return err
	}
	if r.deleted, r.dirDeleted, err = b.measureIdle(ctx, &loaded, "deleted", 0); err != nil {
		return err
	}
	r.empty, err = measure.ResidentMiB(empty.agents[0])
	return err
}

func (b *bench) exclusively(f func() error) error {
	b.busy.Lock()
	defer b.busy.Unlock()
	return f()
}

// measureIdle waits for the idle period, and measures the first agent of c. It then checks
// that every agent has the given number of keys.
func (b *bench) measureIdle(ctx context.Context, c *cluster, phase string, keys int) (resident, data float64, err error) {
	if err := wait.Sleep(ctx, b.idle); err != nil {
		return 0, 0, err
	}
	if resident, err = measure.ResidentMiB(c.agents[0]); err != nil {
		return 0, 0, err
	}
	if data, err = c.agents[0].dataMiB(); err != nil {
		return 0, 0, err
	}
	for _, a := range c.agents {
		if b.profiles != "" {
			if err := a.saveProfiles(ctx, filepath.Join(b.profiles, c.name+"-"+a.Name+"-"+phase)); err != nil {
				return 0, 0, err
			}
		}
		if err := a.checkKeys(ctx, keys); err != nil {
			return 0, 0, err
		}
	}
	return resident, data, nil
}

// report prints the median and the range of each figure.
func (b *bench) report(results []result) error {
	w := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "%d keys, %d runs, idle for %v\tmedian\tmin\tmax\n", b.keys, b.runs, b.idle)
	row := func(name string, figure func(result) float64) {
		var v []float64
		for _, r := range results {
			v = append(v, figure(r))
		}
		fmt.Fprintf(w, "%s\t%.2f\t%.2f\t%.2f\n", name, measure.Median(v), slices.Min(v), slices.Max(v))
	}
	row("agent right after loading, MiB", func(r result) float64 { return r.loaded })
	row("idle agent, MiB", func(r result) float64 { return r.idle })
	row("idle redis-server, MiB", func(r result) float64 { return r.redis })
	row("agent ÷ redis-server", func(r result) float64 { return r.idle / r.redis })
	row("agent after the deletion, MiB", func(r result) float64 { return r.deleted })
	row("empty agent, MiB", func(r result) float64 { return r.empty })
	row("after the deletion ÷ empty", func(r result) float64 { return r.deleted / r.empty })
	row("data directory with the keys, MiB", func(r result) float64 { return r.dirIdle })
	row("data directory after the deletion, MiB", func(r result) float64 { return r.dirDeleted })
	return w.Flush()
}
