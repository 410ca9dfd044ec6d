// Command backup measures the operations that move a whole keyspace: "meshkv restore" into
// an empty local cluster, "meshkv backup" of the idle cluster and under a write load, and the
// initial sync of a new agent. For comparison, it measures SAVE in a redis-server with the same
// keys. It verifies that every key, value, type and expiry time is restored, and that all nodes
// have equal digests.
//
//	make build && go -C bench run ./backup -meshkv ../bin/meshkv
//
// It requires Linux and redis-server.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/meshkv/meshkv/bench/internal/measure"
	"github.com/meshkv/meshkv/bench/internal/redisserver"
	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// A bench holds the flags and the state of a run.
type bench struct {
	binary, redis, profiles    string
	agents, keys, rate, rounds int
	settle                     time.Duration

	cluster        *agents.Cluster
	restoreSeconds float64
}

func main() {
	log.SetFlags(0)
	var b bench
	flag.StringVar(&b.binary, "meshkv", "../bin/meshkv", "path of the meshkv binary")
	flag.StringVar(&b.redis, "redis", "redis-server", "the redis-server binary")
	flag.IntVar(&b.keys, "keys", 1_000_000, "number of keys")
	flag.IntVar(&b.rate, "rate", 5000, "writes per second during the backups under load")
	flag.IntVar(&b.agents, "agents", 3, "number of agents")
	flag.IntVar(&b.rounds, "rounds", 5, "number of backups of each kind; 0 measures only the restore and the initial sync")
	flag.DurationVar(&b.settle, "settle", 10*time.Second, "how long to wait before the idle backups, and to write before those under load")
	flag.StringVar(&b.profiles, "profiles", "", "directory for the agents' CPU and heap profiles, for 'go tool pprof'")
	flag.Parse()
	if b.agents < 1 || b.rate < 1 || b.keys < 1000 {
		log.Fatal("-agents and -rate must be positive, and -keys at least 1000")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := b.run(ctx); err != nil {
		log.Fatal(err)
	}
}

func (b *bench) run(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Minute)
	defer cancel()
	if b.cluster, err = agents.New(ctx, agents.Options{Binary: b.binary, Agents: b.agents}); err != nil {
		return err
	}
	defer b.cluster.Close()
	original, saved := filepath.Join(b.cluster.Dir, "original.backup"), filepath.Join(b.cluster.Dir, "saved.backup")
	if err := generate(original, b.keys); err != nil {
		return err
	}
	if err := b.cluster.Start(ctx); err != nil {
		return err
	}
	if err := b.restore(ctx, original); err != nil {
		return err
	}
	if b.rounds > 0 {
		if err := b.backUpIdle(ctx, saved); err != nil {
			return err
		}
		if err := compare(original, saved); err != nil {
			return err
		}
		if err := b.backUpUnderLoad(ctx, saved); err != nil {
			return err
		}
	}
	return b.addAgent(ctx)
}

func (b *bench) restore(ctx context.Context, file string) error {
	defer profile(ctx, b.cluster, b.profiles, "restore")()
	var restored, synced timings
	conn, err := client.Dial(ctx, b.cluster.Agents[0].API, &client.DialOptions{Timeout: time.Minute})
	if err != nil {
		return err
	}
	defer conn.Close()
	probe := &writers{ks: client.NewKeyspace(conn, keyspace), keys: b.keys, rate: 100, probe: true}
	defer probe.start(ctx)()
	if err := b.timeCommand(ctx, &restored, "restore", file); err != nil {
		return err
	}
	if err := b.timeCommand(ctx, &synced, "wait", "--synced", keyspace, "--timeout", "120s"); err != nil {
		return err
	}
	fmt.Printf("restore of %d keys: %.1f s, equal digests at all nodes after %.1f s; CPU of the agents %.1f s\n",
		b.keys, restored.wall[0], restored.wall[0]+synced.wall[0], restored.cpu[0]+synced.cpu[0])
	fmt.Printf("single writes during the restore: %s\n", probe.take())
	b.restoreSeconds = restored.wall[0] + synced.wall[0]
	return nil
}

// backUpIdle alternates between backups and SAVE. Both write a file and fsync it. Redis
// stores every key as a string without an expiry time.
func (b *bench) backUpIdle(ctx context.Context, file string) error {
	redis, err := redisserver.Start(ctx, b.redis, b.cluster.Dir)
	if err != nil {
		return err
	}
	defer redis.Kill()
	if err := redis.Load(ctx, b.keys, func(i int) (string, []byte) { return keyOf(i), value(i) }); err != nil {
		return err
	}
	if err := wait.Sleep(ctx, b.settle); err != nil {
		return err
	}
	defer profile(ctx, b.cluster, b.profiles, "idle-backup")()
	var backups timings
	var saves []float64
	for range b.rounds {
		if err := b.timeCommand(ctx, &backups, "backup", file); err != nil {
			return err
		}
		began := time.Now()
		if err := redis.Save(ctx); err != nil {
			return err
		}
		saves = append(saves, time.Since(began).Seconds())
	}
	fmt.Printf("idle backup: %v\nRedis SAVE: %s s; backup ÷ SAVE: %.2f\n", backups, measure.Summary(saves), measure.Median(backups.wall)/measure.Median(saves))
	fmt.Printf("restore ÷ backup: %.1f\n", b.restoreSeconds/measure.Median(backups.wall))
	return nil
}

func (b *bench) backUpUnderLoad(ctx context.Context, file string) error {
	conn, err := client.Dial(ctx, b.cluster.Agents[0].API, &client.DialOptions{Timeout: time.Minute})
	if err != nil {
		return err
	}
	defer conn.Close()
	ks, err := conn.Keyspace(ctx, keyspace)
	if err != nil {
		return err
	}
	w := &writers{ks: ks, keys: b.keys, rate: b.rate}
	defer w.start(ctx)()
	if err := wait.Sleep(ctx, b.settle); err != nil {
		return err
	}
	defer profile(ctx, b.cluster, b.profiles, "backup")()
	before := w.take()
	var backups timings
	for range b.rounds {
		if err := b.timeCommand(ctx, &backups, "backup", file); err != nil {
			return err
		}
	}
	fmt.Printf("backup under %d writes per second: %v\nwrites before the backups: %s\nwrites during them: %s\n", b.rate, backups, before, w.take())
	return nil
}

// addAgent measures the time from the start of a new agent until it has all keys.
func (b *bench) addAgent(ctx context.Context) error {
	before, err := measure.CPU(b.cluster.Agents...)
	if err != nil {
		return err
	}
	a, err := b.cluster.Add("new")
	if err != nil {
		return err
	}
	began := time.Now()
	if err := a.Start(); err != nil {
		return err
	}
	err = a.Await(ctx, agents.Timeout, "its API", func(ctx context.Context) error {
		_, err := a.Members(ctx)
		return err
	})
	if err != nil {
		return err
	}
	defer profile(ctx, b.cluster, b.profiles, "sync")()
	if err := a.AwaitReady(ctx, keyspace); err != nil {
		return err
	}
	took := time.Since(began)
	after, err := measure.CPU(b.cluster.Agents...)
	if err != nil {
		return err
	}
	fmt.Printf("initial sync of a new agent: %.1f s; CPU of the agents %.1f s\n", took.Seconds(), (after - before).Seconds())
	return nil
}

// timings holds the duration of each run of a command, and the CPU time that all agents used
// meanwhile, in seconds.
type timings struct{ wall, cpu []float64 }

func (t timings) String() string {
	return fmt.Sprintf("%s s; CPU of the agents %.1f s", measure.Summary(t.wall), measure.Median(t.cpu))
}

// timeCommand runs a meshkv command at the first agent, and adds the run to t.
func (b *bench) timeCommand(ctx context.Context, t *timings, args ...string) error {
	before, err := measure.CPU(b.cluster.Agents...)
	if err != nil {
		return err
	}
	began := time.Now()
	if _, err := b.cluster.Agents[0].Run(ctx, args...); err != nil {
		return err
	}
	took := time.Since(began)
	after, err := measure.CPU(b.cluster.Agents...)
	t.wall, t.cpu = append(t.wall, took.Seconds()), append(t.cpu, (after-before).Seconds())
	return err
}
