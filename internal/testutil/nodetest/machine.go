package nodetest

import (
	"cmp"
	"context"
	"log/slog"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node"
)

// stopTimeout bounds a node's shutdown. Only a bug reaches it.
const stopTimeout = 2 * time.Minute

// A Machine is a host, a disk and a clock on which one node runs at a time.
type Machine struct {
	// Config is used by the next Start. A test may edit it between starts.
	Config node.Config
	// Node is the node that was started last, or nil before the first Start.
	Node *node.Node
	Host *testnet.Host
	Disk *Disk

	t       *testing.T
	cluster *Cluster
	skew    atomic.Int64 // offset of the wall clock, as a time.Duration
}

// NewMachine adds a machine with an empty disk and does not start it. Its host is
// named cfg.Name. Unless cfg says otherwise, the node listens on the default
// ports, keeps its data on the machine's disk and logs to the test's output. Set
// Durability to node.DurabilityMemory for a node that stores nothing.
func (c *Cluster) NewMachine(cfg node.Config) *Machine {
	return c.NewMachineOn(c.Net.Host(cfg.Name), cfg)
}

// NewMachineOn is like NewMachine, but uses the given host. Tests need it for two
// nodes with the same name, and for addresses that are not loopback.
func (c *Cluster) NewMachineOn(host *testnet.Host, cfg node.Config) *Machine {
	m := &Machine{Host: host, t: c.t, cluster: c}
	m.Disk = newDisk(m)
	cfg.Network, cfg.Listen, cfg.Now = host, host.ListenTCP, m.Now
	m.Disk.Dir = cmp.Or(cfg.DataDir, m.Disk.Dir)
	if cfg.Durability != node.DurabilityMemory {
		cfg.DataDir = m.Disk.Dir
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.NewTextHandler(c.t.Output(), nil))
	}
	m.Config = cfg
	c.machines = append(c.machines, m)
	c.t.Cleanup(func() {
		m.Disk.Heal()
		m.Disk.SetFree(DiskSize)
		if m.Running() {
			m.Stop()
		}
	})
	return m
}

// Name returns the name of the machine's host.
func (m *Machine) Name() string { return m.Host.Name() }

// Start starts a node with m.Config.
func (m *Machine) Start() {
	m.t.Helper()
	if err := m.TryStart(); err != nil {
		m.t.Fatalf("start %s: %v", m.Name(), err)
	}
}

// TryStart is like Start, but returns the error of [node.Start].
func (m *Machine) TryStart() error {
	m.t.Helper()
	m.requireStopped("start")
	cfg := m.Config
	m.Disk.Attach(&cfg)
	n, err := node.Start(m.t.Context(), cfg)
	if err == nil {
		m.Node = n
	}
	return err
}

// Running reports whether a node was started and has not exited.
func (m *Machine) Running() bool {
	return m.Node != nil && !wait.Closed(m.Node.Done())
}

func (m *Machine) requireStopped(action string) {
	m.t.Helper()
	if m.Running() {
		m.t.Fatalf("%s %s: the node is running; call Stop or Crash first", action, m.Name())
	}
}

// Stop shuts the node down gracefully, like SIGTERM.
func (m *Machine) Stop() {
	m.t.Helper()
	if err := m.shutdown(); err != nil {
		m.t.Errorf("stop %s: %v", m.Name(), err)
	}
}

func (m *Machine) shutdown() error {
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	return m.Node.Stop(ctx)
}

// Restart stops the node gracefully and starts it again.
func (m *Machine) Restart() {
	m.t.Helper()
	m.Stop()
	m.Start()
}

// Crash ends the node like kill -9: its sockets close, it sends nothing more, and
// the disk keeps exactly what had been written to it. Isolate the host first to
// make the crash silent. Crash also heals the disk.
//
// Goroutines cannot be killed, so Crash shuts the disconnected node down and then
// undoes what the shutdown wrote. That can take a few virtual seconds.
func (m *Machine) Crash() {
	m.t.Helper()
	files := m.Disk.Snapshot()
	m.Host.Kill()
	m.Disk.Fail(syscall.EIO) // so that the shutdown acknowledges no write that is then undone
	_ = m.shutdown()         // may fail, since the sockets and the disk are gone
	if m.Running() {
		m.t.Fatalf("crash %s: the node did not exit within %v", m.Name(), stopTimeout)
	}
	synctest.Wait()
	m.Disk.RollBack(files)
	m.Disk.Heal()
	m.Host.Revive()
}

// Now reads the machine's wall clock.
func (m *Machine) Now() time.Time { return time.Now().Add(time.Duration(m.skew.Load())) }

// SkewClock sets the machine's wall clock d ahead of true time, or behind it if d
// is negative. It takes effect at once and lasts across restarts.
//
// Virtual time has no monotonic reading, so unlike on a real machine, setting the
// clock of a running node back delays its periodic work; see node.Config.Now.
func (m *Machine) SkewClock(d time.Duration) { m.skew.Store(int64(d)) }

// JoinAddr returns the value for Config.Join with which a new node joins this
// machine's cluster. In a secured cluster it includes a new join token, for a
// server or for an agent.
func (m *Machine) JoinAddr(server bool) string {
	m.t.Helper()
	if !m.Node.Secured() {
		return m.Node.MeshAddr()
	}
	addr, err := m.Node.JoinToken(server, time.Hour)
	if err != nil {
		m.t.Fatalf("create a join token at %s: %v", m.Name(), err)
	}
	return addr
}
