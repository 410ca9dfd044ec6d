package node_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

func TestRunResults(t *testing.T) {
	t.Parallel()
	errApp := errors.New("the application failed")
	for name, c := range map[string]struct {
		end  func(ctx context.Context, n *node.Node, cancel func()) error
		want error
	}{
		"returns": {func(context.Context, *node.Node, func()) error { return nil }, nil},
		"fails":   {func(context.Context, *node.Node, func()) error { return errApp }, errApp},
		"canceled": {func(ctx context.Context, _ *node.Node, cancel func()) error {
			cancel()
			return fmt.Errorf("work: %w", ctx.Err())
		}, nil},
		"fails after the cancellation": {func(_ context.Context, _ *node.Node, cancel func()) error {
			cancel()
			return errApp
		}, errApp},
		"node stops": {func(ctx context.Context, n *node.Node, _ func()) error {
			go n.Stop(context.Background())
			<-ctx.Done()
			return context.Cause(ctx)
		}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				m := cluster.NewMachine(node.Config{Name: "a"})
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				err := node.Run(ctx, m.Config, func(ctx context.Context, n *node.Node) error {
					if n.APIAddr() != "" {
						t.Errorf("the API listens on %s unasked", n.APIAddr())
					}
					mustPut(t, openAt(t, n, "data"), "k", "v", nil)
					return c.end(ctx, n, cancel)
				})
				if !errors.Is(err, c.want) {
					t.Errorf("Run returned %v, want %v", err, c.want)
				}
				m.Start()
				if got := value(open(t, m, "data"), "k"); got != "v" {
					t.Errorf("after a restart, the value is %q", got)
				}
			})
		})
	}
}

func TestRunReportsDiskFailure(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.NewMachine(node.Config{Name: "a"})
		err := node.Run(t.Context(), m.Config, func(ctx context.Context, n *node.Node) error {
			data := openAt(t, n, "data")
			m.Disk.Fail(syscall.EIO)
			data.Put(ctx, "k", nil, nil)
			<-ctx.Done()
			return ctx.Err()
		})
		if !errors.Is(err, node.ErrDataDir) {
			t.Errorf("Run returned %v, want ErrDataDir", err)
		}
	})
}

func TestLeaveReturnsAfterShutdown(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := c.Form(nodetest.Shape{Agents: 3})
		for i, leave := range []func(*node.Node, context.Context) error{(*node.Node).Leave, (*node.Node).LeaveByForce} {
			if err := leave(all[i].Node, t.Context()); err != nil || all[i].Running() {
				t.Errorf("leaving returned %v; still running: %v", err, all[i].Running())
			}
		}
	})
}

// The wait for a silent keeper of the history is longer than the whole shutdown.
func TestStopLeavesWithoutHistoryKeeper(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := c.Form(nodetest.Shape{Agents: 3, Configure: func(cfg *node.Config) { cfg.LeaveOnStop = true }})
		mustPut(t, open(t, all[0], "data"), "k", "v", nil)
		nodetest.Settle(10 * time.Second)
		c.Net.Isolate("a3")
		all[0].Stop()
		nodetest.Settle(time.Second)
		if got := listedMember(t, all[1], "a1").Status; got != client.MemberLeft {
			t.Errorf("a1 is %s, want left", got)
		}
	})
}

// A stalledLog blocks until it is closed.
type stalledLog chan struct{}

func (l stalledLog) Write(p []byte) (int, error) {
	<-l
	return len(p), nil
}

func TestStalledLoggerBlocksNothing(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		log := make(stalledLog)
		defer close(log)
		// The server's warning is the first record, so the log stalls while no mutex is held.
		a := c.Start(node.Config{Name: "a", Server: true, Join: []string{"b:7950"}, Durability: node.DurabilityMemory, Logger: slog.New(slog.NewTextHandler(log, nil))})
		nodetest.AwaitReady(t, a, c.Start(node.Config{Name: "b", Join: []string{a.Node.MeshAddr()}}))
		began := time.Now()
		if a.Stop(); time.Since(began) > node.DefaultShutdownTimeout {
			t.Errorf("Stop took %v", time.Since(began))
		}
	})
}

func TestStartWarnsOfRiskyDefaults(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		for http, chosen := range map[string]bool{"": false, "127.0.0.1:7951": true} {
			var log strings.Builder
			c.Start(node.Config{
				Name: fmt.Sprint(chosen), Server: true, Join: []string{"absent:7950"}, Durability: node.DurabilityMemory,
				HTTP: http, LeaveOnStop: chosen, Logger: slog.New(slog.NewTextHandler(&log, nil)),
			}).Stop()
			for _, warning := range []string{"has no disk", "API is open"} {
				if warned := strings.Contains(log.String(), warning); warned == chosen {
					t.Errorf("with explicit settings: %v, logged %q: %v", chosen, warning, warned)
				}
			}
		}
	})
}

func TestUnnamedClusterOnTheNetworkWarns(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		cfg  node.Config
		want bool
	}{
		"unnamed":  {node.Config{Insecure: true, Bind: "0.0.0.0:7950"}, true},
		"named":    {node.Config{Insecure: true, Bind: "0.0.0.0:7950", Cluster: "meshkv"}, false},
		"loopback": {node.Config{Insecure: true, Bind: "127.0.0.1:7950"}, false},
		"secured":  {node.Config{Init: true, Bind: "0.0.0.0:7950"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				var log strings.Builder
				tc.cfg.Name, tc.cfg.Logger = "a", slog.New(slog.NewTextHandler(&log, nil))
				m := c.NewMachine(tc.cfg)
				m.Config.Bind, m.Config.Advertise = tc.cfg.Bind, m.Host.Addr(7950)
				m.Start()
				m.Stop()
				if got := strings.Contains(log.String(), "default cluster name"); got != tc.want {
					t.Errorf("warned: %v, want %v", got, tc.want)
				}
			})
		})
	}
}

func TestSeedsFunction(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		var registryUp atomic.Bool
		a := c.Start(node.Config{Name: "a"})
		b := c.Start(node.Config{Name: "b", Seeds: func(context.Context) ([]string, error) {
			if !registryUp.Load() {
				return nil, errors.New("the registry is down")
			}
			return []string{"absent", "a", "b"}, nil
		}})
		nodetest.Settle(10 * time.Second)
		requireWaiting(t, "the registry is down", b)
		registryUp.Store(true)
		nodetest.AwaitReady(t, a, b)
	})
}

func TestSeedsFunctionIsPolledWhileAlone(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		a, listedAt := c.Start(node.Config{Name: "a"}), time.Now().Add(time.Second)
		b := c.Start(node.Config{Name: "b", Seeds: func(context.Context) ([]string, error) {
			if time.Now().Before(listedAt) {
				return nil, nil
			}
			return []string{"a"}, nil
		}})
		if nodetest.AwaitReady(t, a, b); time.Since(listedAt) > 10*time.Second {
			t.Errorf("b joined %v after a was listed", time.Since(listedAt))
		}
	})
}

func TestInitAsksSeedsFunction(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		a := c.Start(node.Config{Name: "a", Init: true})
		b := c.NewMachine(node.Config{Name: "b", Init: true, Seeds: func(context.Context) ([]string, error) { return []string{a.Node.MeshAddr()}, nil }})
		if err := b.TryStart(); err == nil || !strings.Contains(err.Error(), "second CA") {
			t.Errorf("got %v, want a refusal to create a second CA", err)
		}
	})
}

func TestFailureTimeout(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		const timeout = 30 * time.Second
		all := c.Form(nodetest.Shape{Agents: 5, Configure: func(cfg *node.Config) { cfg.FailureTimeout = timeout }})
		nodetest.Settle(timeout)
		c.Net.Isolate("a5")
		failedAt := func(m *nodetest.Machine) bool { return listedMember(t, m, "a5").Status == client.MemberFailed }
		took := nodetest.Await(t, "a5 has failed", func() bool { return slices.ContainsFunc(all[:4], failedAt) })
		if t.Logf("declared failed after %v", took); took < timeout-time.Second {
			t.Error("want no failure before the timeout")
		}
	})
}

// A namedListener has an address that is not a socket's.
type namedListener struct{ net.Listener }

func (namedListener) Addr() net.Addr { return &net.UnixAddr{Name: "streams"} }

func TestTransportWithoutUDP(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		var dials atomic.Int64
		all := c.Form(nodetest.Shape{Servers: 3, Agents: 1, Secured: true, Configure: func(cfg *node.Config) {
			host := c.Net.Host(cfg.Name)
			cfg.Advertise, cfg.AdminSocket = host.Addr(8443), "off"
			cfg.Transport = &node.Transport{
				Listener: namedListener{must(host.ListenTCP(cfg.Advertise))},
				Dial: func(ctx context.Context, addr string) (net.Conn, error) {
					dials.Add(1)
					return host.DialTCP(ctx, addr)
				},
			}
		}})
		nodetest.Settle(10 * time.Second)
		before := dials.Load()
		nodetest.Settle(30 * time.Second)
		if opened := dials.Load() - before; opened > 50 { // the nodes send 200 probes
			t.Errorf("an idle cluster opened %d connections", opened)
		}
		for _, m := range all {
			if w := m.Node.Warnings(); len(w) > 0 {
				t.Errorf("%s warns: %q", m.Name(), w)
			}
		}
		c.Net.Isolate("a1")
		nodetest.Await(t, "a1 has failed", func() bool { return listedMember(t, all[0], "a1").Status == client.MemberFailed })
		c.Net.Heal()
		nodetest.AwaitReady(t, all...)
		all[3].Stop()
		must(all[3].Host.ListenTCP(all[3].Config.Advertise)).Close() // the node has closed its listener
	})
}

func TestLongNodeNames(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		long := strings.Repeat("x", 252)
		a := c.Start(node.Config{Name: long + "a", Init: true, BootstrapServers: []string{long + "a"}})
		b := c.Start(node.Config{Name: long + "b", Join: []string{a.JoinAddr(false)}})
		b.Restart()
		nodetest.AwaitReady(t, a, b)
		if got, want := b.Node.Name(), long[:50]+"-3b8b8f14b342"; got != want {
			t.Errorf("the name is %s, want %s", got, want)
		}
		b.Crash()
		nodetest.AwaitNil(t, func() error { return a.Node.ForceLeave(t.Context(), long+"b") })
	})
}

func TestInvalidEmbeddingConfig(t *testing.T) {
	join := []string{"127.0.0.1:1"}
	for want, cfg := range map[string]node.Config{
		"Config.BootstrapExpect must be":              {BootstrapExpect: 2, Join: join},
		"Config.BootstrapExpect requires Config.Join": {BootstrapExpect: 3},
		"each replica would create its own CA":        {BootstrapExpect: 3, Join: join, Init: true},
		"use only one of them":                        {BootstrapExpect: 1, BootstrapServers: []string{"a"}},
		"set Config.Authority":                        {BootstrapExpect: 3, Join: join},
		"Config.FailureTimeout must be":               {FailureTimeout: time.Second},
		"needs both a Listener":                       {Transport: &node.Transport{}},
		"invalid node name":                           {Name: strings.Repeat("x", 254)},
	} {
		if _, err := node.Start(t.Context(), cfg); !errors.Is(err, node.ErrConfig) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want ErrConfig with %q", err, want)
		}
	}
}

// This test uses real sockets, on loopback.
func TestAdminSocketOfEmbeddedNode(t *testing.T) {
	t.Parallel()
	dir := must(os.MkdirTemp("", "m")) // shorter than t.TempDir, for the limit on socket paths
	defer os.RemoveAll(dir)
	path := filepath.Join(dir, "meshkv.sock")
	for _, cfg := range []node.Config{{DataDir: dir}, {AdminSocket: path}} {
		cfg.Name, cfg.Init, cfg.Bind = "a", true, "127.0.0.1:0"
		err := node.Run(t.Context(), cfg, func(ctx context.Context, n *node.Node) error {
			second := node.Config{Name: "b", Bind: "127.0.0.1:0", HTTP: "off", AdminSocket: path}
			if _, err := node.Start(ctx, second); !errors.Is(err, node.ErrConfig) {
				t.Errorf("a second node at the same socket: got %v, want ErrConfig", err)
			}
			if err := n.WaitReady(ctx); err != nil {
				return err
			}
			c, err := client.Dial(ctx, "unix://"+path, nil)
			if err != nil {
				return err
			}
			defer c.Close()
			_, err = c.ChangeAccess(ctx, "app", client.AccessChange{Read: []string{"data"}, Token: true})
			return err
		})
		if _, statErr := os.Lstat(path); err != nil || statErr == nil {
			t.Errorf("Run returned %v; the socket remains: %v", err, statErr == nil)
		}
	}
}

// Before version 0.5, an application had to create meshkv.sock itself. This test uses real sockets.
func TestStartLeavesSocketPathToApplication(t *testing.T) {
	t.Parallel()
	dir := must(os.MkdirTemp("", "m"))
	defer os.RemoveAll(dir)
	ctx, path := t.Context(), filepath.Join(dir, "meshkv.sock")
	start := func(dir string) *node.Node {
		return must(node.Start(ctx, node.Config{Name: "a", Init: true, DataDir: dir, Bind: "127.0.0.1:0", HTTP: "off"}))
	}
	administer := func(when string) {
		c, err := client.Dial(ctx, "unix://"+path, nil)
		if err != nil {
			t.Fatalf("dial %s: %v", when, err)
		}
		defer c.Close()
		if _, err := c.Clients(ctx); err != nil {
			t.Errorf("list the clients %s: %v", when, err)
		}
	}
	n := start(dir)
	defer n.Stop(ctx)
	administer("through the node's own socket")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	go n.ServeLocal(l)
	administer("through the application's socket")

	if err := start(filepath.Join(dir, strings.Repeat("x", 120))).Stop(ctx); err != nil {
		t.Errorf("a data directory that is too long for a socket: %v", err)
	}
}
