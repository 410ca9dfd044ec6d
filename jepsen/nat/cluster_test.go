//go:build linux && integration

package nat

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/netlab"
)

const meshPort = ":7950"

// A cluster runs one meshkv agent on each host of a network.
type cluster struct {
	t      *testing.T
	agents []*agent
}

type agent struct {
	*agents.Agent
	switchNS netlab.Namespace
	off      bool // its host has no power
}

func newCluster(t *testing.T, binary string, secured bool) *cluster {
	return startCluster(t, testNetwork(t, 3, 2, 2).hosts, agents.Options{Binary: binary, Secured: secured}, func(a *agents.Agent) {
		a.Join = []string{publicAddr(1).String() + meshPort}
		if secured && a.Signer { // o1
			a.Join = []string{publicAddr(2).String() + meshPort}
		}
		if !secured && a.Name == "o3" {
			a.Binary = cmp.Or(*third, binary)
		}
	})
}

// testNetwork calls newNetwork, and closes the network when the test ends.
func testNetwork(t *testing.T, openHosts, routers, perRouter int) *network {
	network, err := newNetwork(openHosts, routers, perRouter)
	t.Cleanup(func() { must(t, network.close()) })
	must(t, err)
	return network
}

// startCluster starts an agent on each host, after edit has changed its settings.
func startCluster(t *testing.T, hosts []host, o agents.Options, edit func(*agents.Agent)) *cluster {
	c, launcher := &cluster{t: t}, agents.NewForTest(t, o)
	for _, h := range hosts {
		a, err := launcher.Add(h.name)
		must(t, err)
		a.NetNS, a.Mesh = h.ns.Name, h.addr.String()+meshPort
		edit(a)
		must(t, a.Start())
		c.agents = append(c.agents, &agent{Agent: a, switchNS: h.switchNS})
	}
	return c
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// announce puts an ephemeral key named after the agent.
func (a *agent) announce(ctx context.Context) error {
	_, err := a.Do(ctx, "PUT", "/v1/kv/machines/"+a.Name+"?ephemeral=true", a.Name)
	return err
}

// checkView returns an error unless a sees exactly the given members alive, suspects
// none, and can read each member's key.
func (a *agent) checkView(ctx context.Context, names []string) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	states, err := a.Members(ctx)
	if err != nil {
		return fmt.Errorf("%s: %w", a.Name, err)
	}
	if !slices.Equal(states["alive"], names) || len(states["suspect"]) > 0 {
		return fmt.Errorf("%s sees %v", a.Name, states)
	}
	for _, name := range names {
		if _, err := a.Do(ctx, "GET", "/v1/kv/machines/"+name, ""); err != nil {
			return fmt.Errorf("%s reads the key of %s: %w", a.Name, name, err)
		}
	}
	return nil
}

// running returns the agents that should be running, and their sorted names.
func (c *cluster) running() (running []*agent, names []string) {
	for _, a := range c.agents {
		if !a.off {
			running, names = append(running, a), append(names, a.Name)
		}
	}
	slices.Sort(names)
	return running, names
}

// checkViews returns nil if every running agent sees every running agent.
func (c *cluster) checkViews(ctx context.Context) error {
	running, names := c.running()
	var errs []error
	for _, a := range running {
		errs = append(errs, a.checkView(ctx, names))
	}
	return errors.Join(errs...)
}

// checkOneFailed returns nil if every running agent sees exactly one member as failed.
func (c *cluster) checkOneFailed(ctx context.Context) error {
	running, _ := c.running()
	for _, a := range running {
		if states, err := a.Members(ctx); err != nil || len(states["failed"]) != 1 {
			return fmt.Errorf("%s sees %v, %w", a.Name, states, err)
		}
	}
	return nil
}

// await polls check until it returns nil, and returns how long that took. It fails the
// test after a timeout.
func (c *cluster) await(what string, check func(context.Context) error) time.Duration {
	c.t.Helper()
	start := time.Now()
	must(c.t, agents.Await(c.t.Context(), agents.Timeout, what, check))
	took := time.Since(start)
	c.t.Logf("waited %v for %s", took.Round(100*time.Millisecond), what)
	return took
}

// cutPower takes the host's link down and then kills the agent, so that its peers
// receive no FIN or RST.
func (a *agent) cutPower(t *testing.T) {
	t.Helper()
	must(t, netlab.Turn(a.switchNS, a.Name, false))
	a.Kill()
	a.off = true
}

// restorePower undoes cutPower.
func (a *agent) restorePower(t *testing.T) {
	t.Helper()
	must(t, netlab.Turn(a.switchNS, a.Name, true))
	must(t, a.Start())
	a.off = false
}
