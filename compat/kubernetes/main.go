// Command kubernetes runs a Kubernetes control plane against meshkv's etcd endpoint. It
// creates and reads thousands of objects, lets the controllers and the scheduler work,
// and deletes everything again.
//
//	go run ./compat/kubernetes -store bin/meshkv    # three agents, one round
//	go run ./compat/kubernetes -store bin/meshkv -time 10m -kill 20s
//	go run ./compat/kubernetes -store DIR/etcd      # three etcd members, for comparison
//
// It needs kube-apiserver, kube-controller-manager, kube-scheduler and kubectl, and
// exits with status 77 if one is missing. It listens only on loopback.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// roundTimeout bounds one round of the script.
const roundTimeout = 5 * time.Minute

// options holds the command-line flags.
type options struct {
	bin     string        // directory of the Kubernetes binaries; empty to use PATH
	store   string        // path of the meshkv or etcd binary
	dir     string        // directory for data and logs; empty for a temporary one
	configs int           // config maps per round
	time    time.Duration // keep starting rounds for this long
	kill    time.Duration // interval at which a store process is killed and restarted; 0 for never

	manifests string // directory of manifests to validate, if any
}

func main() {
	var o options
	flag.StringVar(&o.bin, "bin", "", "directory of the Kubernetes binaries (default: search PATH)")
	flag.StringVar(&o.store, "store", "bin/meshkv", "path of the meshkv or etcd binary")
	flag.StringVar(&o.dir, "dir", "", "directory in which data and logs are kept (default: a temporary one)")
	flag.IntVar(&o.configs, "configs", 2000, "config maps per round")
	flag.DurationVar(&o.time, "time", 0, "keep starting rounds for this long")
	flag.DurationVar(&o.kill, "kill", 0, "kill and restart one store process at this interval")
	flag.StringVar(&o.manifests, "manifests", "", "directory of manifests to validate with a server-side dry run")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	switch err := run(ctx, o, os.Stdout); {
	case errors.Is(err, errMissing):
		fmt.Println("SKIPPED: Kubernetes on the endpoint for clients of etcd:", err)
		os.Exit(77)
	case err != nil:
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context, o options, out io.Writer) error {
	store, err := find("", o.store)
	if err != nil {
		return err
	}
	dir := o.dir
	if dir == "" {
		if dir, err = os.MkdirTemp("", "kubernetes"); err != nil {
			return err
		}
		defer os.RemoveAll(dir)
	} else if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	start := time.Now()
	c, err := startCluster(ctx, dir, o.bin, store, nil)
	if err != nil {
		return err
	}
	defer c.stop()
	fmt.Fprintf(out, "ready after %.1fs\n", time.Since(start).Seconds())
	background, cancel := context.WithCancel(ctx)
	var work sync.WaitGroup
	defer work.Wait()
	defer cancel()
	s := &script{c: c, out: out, configs: o.configs, pods: 10, manifests: o.manifests}
	if err := s.setUp(ctx); err != nil {
		return err
	}
	work.Go(func() { fakeKubelet(background, c.api) })
	var kills int
	var restartErr error
	if o.kill > 0 {
		work.Go(func() { kills, restartErr = killInTurn(background, c.store, o.kill) })
	}
	for i := 1; i == 1 || time.Since(start) < o.time; i++ {
		round, end := context.WithTimeout(ctx, roundTimeout)
		err := s.round(round, fmt.Sprintf("round-%d", i))
		end()
		for _, p := range c.plane {
			if !p.Running() {
				err = errors.Join(err, fmt.Errorf("%s has exited:\n%s", p.Name, p.Tail()))
			}
		}
		if err != nil {
			return err
		}
	}
	cancel()
	work.Wait()
	if restartErr != nil {
		return restartErr
	}
	if o.kill > 0 {
		fmt.Fprintf(out, "%d processes of the store were killed\n", kills)
	}
	return c.report(ctx, out)
}

// killInTurn kills the processes in rotation until ctx is done, and returns the number
// of kills. It restarts each one after half an interval.
func killInTurn(ctx context.Context, all []*agents.Daemon, every time.Duration) (kills int, err error) {
	for down := false; err == nil; down = !down {
		select {
		case <-ctx.Done():
			return kills, nil
		case <-time.After(every / 2):
		}
		if down {
			err = all[(kills-1)%len(all)].Start()
		} else {
			all[kills%len(all)].Kill()
			kills++
		}
	}
	return kills, err
}
