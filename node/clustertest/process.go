package clustertest

import (
	"context"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node"
)

// Replicas is an address for [node.Config.Join]. Its DNS name resolves to all running and paused
// replicas of [Cluster.StartReplica], ready or not, like a headless Service of Kubernetes.
const Replicas = replicasName + ":7950"

const replicasName = "replicas"

// A process is the latest node or replica with some name.
type process struct {
	*testnet.Process
	host    *testnet.Host
	replica bool // started by StartReplica
	crashed bool
}

// StartReplica runs one of an application's identical replicas, and does not wait for it. It calls
// main in a new goroutine, with cfg attached as by [Cluster.Attach]. If cfg has neither Join nor
// Seeds, the replica joins [Replicas]. The function should pass its arguments to [node.Run].
//
// The context of main is canceled by [Cluster.Terminate], by [Cluster.Crash], and when the test ends.
// The channel receives the result of main. A replica that starts again under its name keeps its address.
func (c *Cluster) StartReplica(cfg node.Config, main func(ctx context.Context, cfg node.Config) error) (exited <-chan error) {
	c.t.Helper()
	if len(cfg.Join) == 0 && cfg.Seeds == nil {
		cfg.Join = []string{Replicas}
	}
	cfg = c.attach(cfg)
	host, result := c.network.Host(cfg.Name), make(chan error, 1)
	c.replicas.Add(host)
	p := c.run(host, func(ctx context.Context) error {
		defer c.replicas.Remove(host)
		return main(ctx, cfg)
	})
	p.replica = true
	go func() { result <- p.Wait() }()
	return result
}

// run starts the process of a host, and terminates it when the test ends.
func (c *Cluster) run(host *testnet.Host, main func(context.Context) error) *process {
	p := &process{Process: host.Go(main), host: host}
	c.processes[host.Name()] = p
	c.t.Cleanup(func() {
		for _, other := range c.processes { // a shutdown may wait for any of them
			other.host.Resume()
		}
		p.Terminate()
		err := p.Wait()
		if err != nil && !p.crashed && !p.replica {
			c.t.Errorf("stop node %s: %v", host.Name(), err)
		}
	})
	return p
}

// SetDNSLag sets how long later starts and exits of replicas take to show in [Replicas]. Default 0.
func (c *Cluster) SetDNSLag(lag time.Duration) { c.replicas.SetLag(lag) }

// Terminate starts the shutdown of the named nodes or replicas, like SIGTERM, and does not wait
// for it. A paused one receives the signal when it resumes.
func (c *Cluster) Terminate(names ...string) {
	c.t.Helper()
	for _, p := range c.find("terminate", names) {
		p.Terminate()
	}
}

// Crash ends the named nodes or replicas at once, like kill -9: their connections close, they send
// nothing more, and their addresses refuse connections.
//
// Goroutines cannot be killed, so each then shuts down without a network. Crash waits for that
// only for the nodes of [Cluster.Start]. The shutdown still flushes [node.Config.DataDir], so a
// replica that has one can start again only after it has exited.
func (c *Cluster) Crash(names ...string) {
	c.t.Helper()
	all := c.find("crash", names)
	for _, p := range all {
		p.crashed = true
		p.Kill()
		c.replicas.Remove(p.host)
	}
	for _, p := range all {
		if !p.replica {
			_ = p.Wait() // may fail, since the network is gone
		}
	}
}

// Pause freezes the named nodes or replicas, like SIGSTOP, as far as the others can tell. They
// send and handle nothing until [Cluster.Resume], but their hosts accept connections and buffer
// data. Goroutines cannot be stopped, so their timers and the application's code keep running.
func (c *Cluster) Pause(names ...string) {
	c.t.Helper()
	for _, p := range c.find("pause", names) {
		p.host.Pause()
	}
}

// Resume ends the pause of the named nodes or replicas.
func (c *Cluster) Resume(names ...string) {
	c.t.Helper()
	for _, p := range c.find("resume", names) {
		p.host.Resume()
	}
}

// find returns the processes with the given names, and fails the test unless they are running.
func (c *Cluster) find(action string, names []string) (all []*process) {
	c.t.Helper()
	for _, name := range names {
		p := c.processes[name]
		if p == nil || wait.Closed(p.Done()) {
			c.t.Fatalf("%s node %q: it is not running, or was not started by Start or StartReplica", action, name)
		}
		all = append(all, p)
	}
	return all
}
