package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"time"

	"github.com/meshkv/meshkv/bench/peer"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// inOneProcess is the cluster size from which all nodes share one process. In smaller
// clusters, each node has its own.
const inOneProcess = 17

// A cluster is a set of nodes of one system, running in a dedicated network namespace.
type cluster struct {
	sys      *system
	bin      string
	netns    string
	log      string
	keys     int // expected number of keys; 0 if there are few
	maxProcs int // GOMAXPROCS of each process
	started  int // number of nodes started so far, including killed ones
	nodes    []nodeRef
	procs    []*process
}

// A nodeRef locates a node: an index into cluster.procs, and an index among that
// process's nodes.
type nodeRef struct {
	proc, index int
	spec        peer.NodeSpec
}

func ip(args ...string) error {
	_, err := agents.Output(exec.Command("ip", args...))
	return err
}

// newCluster starts n nodes and waits until writes propagate between all of them.
func newCluster(ctx context.Context, s *system, bin, netns string, n, keys int) (_ *cluster, err error) {
	c := &cluster{keys: keys, sys: s, bin: bin, netns: netns, log: filepath.Join(filepath.Dir(bin), s.name+".log")}
	if err := ip("netns", "add", netns); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			c.stop()
		}
	}()
	if err := ip("-n", netns, "link", "set", "lo", "up"); err != nil {
		return nil, err
	}
	per := 1
	if n >= inOneProcess {
		per = n
	}
	c.maxProcs = max(1, runtime.NumCPU()*per/n)
	for len(c.nodes) < n {
		if err := c.add(per); err != nil {
			return nil, err
		}
	}
	return c, c.awaitConnected(ctx)
}

// add starts another process with count nodes. GOMAXPROCS is set to its share of the
// CPUs, as in a container with a CPU limit. Otherwise each Go runtime would wake
// threads for CPUs that the other processes keep busy.
func (c *cluster) add(count int) error {
	cmd := exec.Command(c.bin)
	cmd.Env = append(cmd.Environ(), "GOMAXPROCS="+strconv.Itoa(c.maxProcs))
	p, err := startProcess(cmd, c.netns, c.log)
	if err != nil {
		return err
	}
	c.procs = append(c.procs, p)
	req := &peer.Request{Op: peer.OpStart}
	for i := range count {
		c.started++ // names and addresses are never reused
		spec := peer.NodeSpec{Name: fmt.Sprintf("n%03d", c.started), Addr: "127.0.0.1:" + strconv.Itoa(10_000+c.started), Keys: c.keys}
		if len(c.nodes) > 0 {
			spec.Join = []string{c.nodes[0].spec.Addr}
		}
		c.nodes = append(c.nodes, nodeRef{proc: len(c.procs) - 1, index: i, spec: spec})
		req.Nodes = append(req.Nodes, spec)
	}
	_, err = p.ask(req, time.Minute+time.Duration(count)*2*time.Second)
	return err
}

// killNewest kills the most recently started process. Its nodes do not leave
// gracefully.
func (c *cluster) killNewest() {
	last := len(c.procs) - 1
	c.procs[last].Kill()
	c.procs = c.procs[:last]
	c.nodes = slices.DeleteFunc(c.nodes, func(p nodeRef) bool { return p.proc == last })
}

// awaitConnected waits until a key put at each node has been seen by every node.
func (c *cluster) awaitConnected(ctx context.Context) error {
	deadline := time.Now().Add(2*time.Minute + time.Duration(len(c.nodes))*2*time.Second)
	reached := make([]bool, len(c.nodes))
	for try := 0; slices.Contains(reached, false); try++ {
		if time.Now().After(deadline) {
			return fmt.Errorf("%s: timed out waiting for writes to reach all nodes", c.sys.name)
		}
		for i := range c.nodes {
			if !reached[i] {
				if _, err := c.put(i, &peer.Request{Prefix: fmt.Sprintf("meet/%d/%d/", i, try), Count: 1, Size: 8}, 30*time.Second); err != nil {
					return err
				}
			}
		}
		if err := wait.Sleep(ctx, 2*c.sys.putInterval); err != nil {
			return err
		}
		for i := range c.nodes {
			for t := 0; t <= try && !reached[i]; t++ {
				seen, err := c.seen(peer.OpCount, fmt.Sprintf("meet/%d/%d/", i, t))
				if err != nil {
					return err
				}
				reached[i] = !slices.ContainsFunc(seen, func(s peer.Seen) bool { return s.Count == 0 })
			}
		}
	}
	// Let the activity caused by joining finish: surplus links, full state transfers
	// and anti-entropy rounds.
	return wait.Sleep(ctx, 10*time.Second)
}

func (c *cluster) put(node int, req *peer.Request, limit time.Duration) (*peer.Reply, error) {
	at := c.nodes[node]
	req.Op, req.Node = peer.OpPut, at.index
	return c.procs[at.proc].ask(req, limit)
}

// putAll runs the put request on all nodes concurrently, and returns the start time of
// each put by key.
func (c *cluster) putAll(req peer.Request, limit time.Duration) (map[string]int64, error) {
	puts := make(map[string]int64)
	if len(c.procs) != len(c.nodes) {
		return nil, errors.New("putAll needs a process for each node")
	}
	for i := range c.nodes {
		r := req
		r.Op, r.Prefix = peer.OpPut, fmt.Sprintf("%s%d/", req.Prefix, i)
		if err := c.procs[i].send(&r); err != nil {
			return nil, err
		}
	}
	for i := range c.nodes {
		reply, err := c.procs[i].receive(limit)
		if err != nil {
			return nil, err
		}
		for k, at := range reply.Puts {
			puts[k] = at
		}
	}
	return puts, nil
}

// ask sends the same request to all processes concurrently, and returns their replies.
func (c *cluster) ask(req *peer.Request) ([]*peer.Reply, error) {
	var replies []*peer.Reply
	for _, p := range c.procs {
		if err := p.send(req); err != nil {
			return nil, err
		}
	}
	for _, p := range c.procs {
		r, err := p.receive(time.Minute)
		if err != nil {
			return nil, err
		}
		replies = append(replies, r)
	}
	return replies, nil
}

func (c *cluster) seen(op, prefix string) ([]peer.Seen, error) {
	replies, err := c.ask(&peer.Request{Op: op, Prefix: prefix})
	var all []peer.Seen
	for _, r := range replies {
		all = append(all, r.Seen...)
	}
	return all, err
}

// await polls until every node has seen n keys with the prefix, or limit has passed. It
// returns the time of the last arrival, and the fraction of the expected keys that
// arrived.
func (c *cluster) await(ctx context.Context, prefix string, n int, limit time.Duration) (last int64, share float64, err error) {
	for deadline := time.Now().Add(limit); ; {
		seen, err := c.seen(peer.OpCount, prefix)
		if err != nil {
			return 0, 0, err
		}
		sum, last := 0, int64(0)
		for _, s := range seen {
			sum += s.Count
			last = max(last, s.Last)
		}
		if sum >= n*len(c.nodes) || time.Now().After(deadline) {
			return last, float64(sum) / float64(n*len(c.nodes)), nil
		}
		if err := wait.Sleep(ctx, max(20*time.Millisecond, limit/1000)); err != nil {
			return 0, 0, err
		}
	}
}

// awaitKeys is like await for the n keys that fillKeys puts, and polls only procs.
func (c *cluster) awaitKeys(ctx context.Context, procs []*process, n int, limit time.Duration) (last int64, share float64, err error) {
	for deadline := time.Now().Add(limit); ; {
		sum := 0
		for _, p := range procs {
			req := &peer.Request{Op: peer.OpCount, Prefix: keysPrefix}
			if c.sys.lossyWatch {
				req = &peer.Request{Op: peer.OpStats}
			}
			reply, err := p.ask(req, time.Minute)
			if err != nil {
				return 0, 0, err
			}
			for _, s := range reply.Seen {
				sum, last = sum+s.Count, max(last, s.Last)
			}
			for _, s := range reply.Stats {
				sum, last = sum+int(s["keys"]), time.Now().UnixNano()
			}
		}
		if share = float64(sum) / float64(n*len(procs)); share >= 1 || time.Now().After(deadline) {
			return last, share, nil
		}
		if err := wait.Sleep(ctx, max(5*time.Millisecond, limit/10_000)); err != nil {
			return 0, 0, err
		}
	}
}

// usage returns the total resource usage of all processes. NetBytes is counted once,
// because they share a loopback interface.
func (c *cluster) usage(gc bool) (sum peer.Usage, err error) {
	replies, err := c.ask(&peer.Request{Op: peer.OpUsage, GC: gc})
	for _, r := range replies {
		sum.CPUNs += r.Usage.CPUNs
		sum.RSSBytes += r.Usage.RSSBytes
		sum.Heap += r.Usage.Heap
		sum.NetBytes = max(sum.NetBytes, r.Usage.NetBytes)
	}
	return sum, err
}

// stats returns the system's own counters, summed over all nodes.
func (c *cluster) stats() (map[string]int64, error) {
	replies, err := c.ask(&peer.Request{Op: peer.OpStats})
	sum := make(map[string]int64)
	for _, r := range replies {
		for _, s := range r.Stats {
			for k, v := range s {
				sum[k] += v
			}
		}
	}
	return sum, err
}

// stop kills every process and removes the network namespace.
func (c *cluster) stop() {
	for _, p := range c.procs {
		p.Kill()
	}
	c.procs = nil
	if err := ip("netns", "del", c.netns); err != nil {
		fmt.Println("peers:", err)
	}
}
