//go:build linux

package lab

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"google.golang.org/grpc"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/netlab"
	"github.com/meshkv/meshkv/jepsen/clocks"
	"github.com/meshkv/meshkv/jepsen/lossyfs"
)

// A Node is one meshkv node, across restarts of its process. One goroutine at a time
// may start and stop it; any goroutine may call its API.
type Node struct {
	Name      string
	Mesh, API string           // listen addresses; API is on the loopback interface of the namespace
	Namespace netlab.Namespace // zero if the cluster is plain
	Disk      *lossyfs.Mount   // simulated disk with the node's data; nil for an ordinary directory
	Clock     *clocks.Clock    // adjustable wall clock; nil if the node uses the machine's clock
	Env       []string         // additional environment variables, used from the next start
	Args      []string         // additional flags, used from the next start; they override Options.Args
	Binary    string           // overrides Options.Binary from the next start, unless empty
	addr      netip.Addr
	home      string
	args      []string
	http      *http.Client
	etcd      func() (*grpc.ClientConn, error) // returns the shared connection, created on first use
	creds     *credentials                     // client credentials; nil unless the cluster is secured

	mu         sync.Mutex // protects the fields below
	proc       *proc      // nil before the first start and after the process is reaped
	changes    uint64     // counts starts, exits and signals; see State
	reaped     time.Time  // when the last process was reaped; zero before that
	aheadUntil time.Time  // see TimestampsAheadUntil
	stopped    bool       // the process was sent SIGSTOP or SIGTERM
	full       bool       // a fault has filled the disk
	freeAt     time.Time  // when the node must have noticed that its disk is no longer full

	dialing sync.Mutex // protects client, and is held while dialing
	client  *client.Client
}

// A proc is one process of a node, from start to exit.
type proc struct {
	*agents.Process
	log  *logPipe
	done chan struct{} // closed when the process has exited and its log is complete; err is valid afterward
	err  error
}

// killed reports whether the process, which must have exited, was ended by SIGKILL.
func (l *proc) killed() bool { return l.State().Sys().(syscall.WaitStatus).Signal() == syscall.SIGKILL }

func newNode(name, home string) *Node {
	n := &Node{Name: name, home: home}
	n.http = &http.Client{Transport: &http.Transport{DialContext: n.dial, DialTLSContext: n.dialTLS, MaxIdleConnsPerHost: 16}, Timeout: callTimeout}
	n.etcd = sync.OnceValues(n.dialEtcd)
	return n
}

// maxSeeds is the largest number of --join addresses that a node accepts.
const maxSeeds = 64

// arguments returns the command line of the i-th node.
func (c *Cluster) arguments(i int) []string {
	n, o := c.Nodes[i], c.options
	var seeds []string
	for j, other := range c.Nodes {
		if j != i && len(seeds) < maxSeeds {
			seeds = append(seeds, other.Mesh)
		}
	}
	args := []string{"agent", "--name", n.Name, "--data-dir", n.Data(), "--bind", n.Mesh, "--http", n.API}
	args = append(args, c.joinArgs(i, seeds)...)
	args = append(args, agents.ServerFlags(i, o.Servers)...)
	if o.Etcd != "" {
		args = append(args, "--etcd", etcdAddr, "--etcd-keyspace", o.Etcd)
	}
	return append(args, o.Args...)
}

// Start starts a new process for n, on its existing data directory.
func (c *Cluster) Start(n *Node) error {
	log, write, err := newLogPipe(n.Log())
	if err != nil {
		return err
	}
	cmd := exec.Command(cmp.Or(n.Binary, c.options.Binary), slices.Concat(n.args, n.Args)...)
	cmd.Stdout, cmd.Stderr = write, write
	cmd.Env = append(append(cmd.Environ(), c.options.Env...), n.Env...)
	if n.Clock != nil {
		cmd.Env = append(cmd.Env, n.Clock.Env())
	}
	p, err := agents.Start(cmd, n.Namespace.Name)
	if err := errors.Join(err, write.Close()); err != nil {
		return fmt.Errorf("start %s: %w", n.Name, err)
	}
	l := &proc{Process: p, log: log, done: make(chan struct{})}
	n.mu.Lock()
	n.proc, n.stopped, n.aheadUntil = l, false, n.reaped.Add(maxTimestampLead)
	n.changes++
	n.mu.Unlock()
	go func() {
		l.err = errors.Join(p.Wait(), log.wait())
		close(l.done)
	}()
	return nil
}

// String returns the node's name.
func (n *Node) String() string { return n.Name }

// Skewed reports whether the node's most recent clock reading was skewed.
func (n *Node) Skewed() bool {
	if n.Clock == nil {
		return false
	}
	_, off := n.Clock.Reads()
	return off != 0
}

// Data returns the node's data directory.
func (n *Node) Data() string { return filepath.Join(n.home, "data") }

// Log returns the path of the file that collects the output of all of the node's
// processes.
func (n *Node) Log() string { return filepath.Join(n.home, "agent.log") }

// Pid returns the ID of the node's process, or 0 if it has none.
func (n *Node) Pid() int {
	if l := n.current(); l != nil {
		return l.PID()
	}
	return 0
}

func (n *Node) current() *proc {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.proc
}

// exited reports whether the node has no running process, and why.
func (n *Node) exited() (why error, exited bool) {
	l := n.current()
	if l == nil {
		return errors.New("not running"), true
	}
	select {
	case <-l.done:
		return l.err, true
	default:
		return nil, false
	}
}

// Signal sends sig to the node's process.
func (n *Node) Signal(sig syscall.Signal) error {
	l := n.current()
	if l == nil {
		return fmt.Errorf("signal %s: not running", n.Name)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.changes++
	n.stopped = sig == syscall.SIGSTOP
	return l.Signal(sig)
}

// State reports whether the node is running, along with a counter that changes with
// every start, exit and signal. If two calls return the same counter, the node's state
// did not change between them.
func (n *Node) State() (mark uint64, runs bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.changes, n.proc != nil && !n.stopped
}

// maxTimestampLead bounds how far the timestamps that a process reserves on its disk
// extend beyond its exit.
const maxTimestampLead = 4500 * time.Millisecond

// TimestampsAheadUntil returns the time until which the node's timestamps may be ahead of
// its clock, because a restarted node continues after the timestamps that it has
// reserved. The nodes that receive its writes adopt those timestamps.
func (n *Node) TimestampsAheadUntil() time.Time {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.aheadUntil
}

// freeSpaceDelay is how long a node may take to notice that its disk is no longer full.
const freeSpaceDelay = 2 * time.Second

// SetFull records whether a fault is currently filling the node's disk.
func (n *Node) SetFull(full bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.full && !full {
		n.freeAt = time.Now().Add(freeSpaceDelay)
	}
	n.full = full
}

// Full reports whether the node may legitimately report a full disk.
func (n *Node) Full() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.full || time.Now().Before(n.freeAt)
}

// reap waits for the process to exit and detaches it from the node.
func (n *Node) reap(l *proc) *proc {
	<-l.done
	n.mu.Lock()
	n.proc, n.reaped = nil, time.Now()
	n.changes++
	n.mu.Unlock()
	n.http.CloseIdleConnections()
	return l
}

// Kill kills the node's process with SIGKILL. It returns an error if the process had
// already exited, or exits for another reason.
func (n *Node) Kill() error { return Kill(n) }

// Kill kills several nodes at the same time; see [Node.Kill].
func Kill(nodes ...*Node) error {
	for _, n := range nodes {
		if err := n.Signal(syscall.SIGKILL); err != nil {
			return fmt.Errorf("kill %s: it has already exited: %w\n%s", n.Name, err, agents.Tail(n.Log()))
		}
	}
	for _, n := range nodes {
		l := n.reap(n.current())
		if !l.killed() {
			return fmt.Errorf("%s exited, but not from SIGKILL: %w\n%s", n.Name, l.err, agents.Tail(n.Log()))
		}
	}
	return nil
}

// exitInterrupted is the exit code of a node that receives SIGTERM while it is still
// starting.
const exitInterrupted = 130

// Stop shuts the node down with SIGTERM. It returns an error if the node exits with an
// error or takes too long.
func (n *Node) Stop() error {
	l := n.current()
	if l == nil {
		return fmt.Errorf("stop %s: not running", n.Name)
	}
	n.mu.Lock()
	n.changes++
	n.stopped = true // the node may reject requests from now on; see State
	n.mu.Unlock()
	err := l.Stop()
	n.reap(l)
	if err = cmp.Or(err, l.err); err != nil && l.State().ExitCode() != exitInterrupted {
		return fmt.Errorf("stop %s: %w\n%s", n.Name, err, agents.Tail(n.Log()))
	}
	return nil
}

// close stops the node and releases its disk and clock.
func (n *Node) close() error {
	err := n.closeProcess()
	if n.Disk != nil {
		err = errors.Join(err, n.Disk.Close())
	}
	if n.Clock != nil {
		err = errors.Join(err, n.Clock.Close())
	}
	return err
}

func (n *Node) closeProcess() error {
	n.dialing.Lock()
	if n.client != nil {
		n.client.Close()
	}
	n.dialing.Unlock()
	l := n.current()
	if l == nil {
		return nil
	}
	l.Signal(syscall.SIGCONT) // an interrupted pause fault may have left the process stopped
	return n.Stop()
}

// BlockLog stops reading the node's output and fills the pipe, so that any goroutine of
// the node that logs will block. It returns the number of bytes that it wrote, and a
// function that unblocks the log, which the caller must call.
func (n *Node) BlockLog() (filled int, unblock func() error, err error) {
	l := n.current()
	if l == nil {
		return 0, nil, fmt.Errorf("block the log of %s: not running", n.Name)
	}
	return l.log.block()
}

// Client returns the shared client of the node's API. The client connects from inside
// the node's namespace, so it is unaffected by partitions, and it reconnects after a
// restart. Calls fail immediately while the node is down.
func (n *Node) Client(ctx context.Context) (*client.Client, error) {
	n.dialing.Lock()
	defer n.dialing.Unlock()
	if n.client != nil {
		return n.client, nil
	}
	o := &client.DialOptions{
		AccessToken: n.AccessToken(), FailFast: true, MaxBackoff: 100 * time.Millisecond, PingInterval: time.Second,
		Dialer: func(ctx context.Context) (net.Conn, error) { return n.dial(ctx, "tcp", n.API) },
	}
	for {
		c, err := client.Dial(ctx, n.API, o)
		if err == nil {
			n.client = c
			return c, nil
		}
		if wait.Sleep(ctx, 20*time.Millisecond) != nil {
			return nil, fmt.Errorf("%s: %w\n%s", n.Name, err, agents.Tail(n.Log()))
		}
	}
}
