package demo

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/display"
)

// serviceAddr returns the address of the node's service instances: that of its first sample
// endpoint. Nothing listens there, and the instances have no checks that would connect to it.
func (n *demoNode) serviceAddr() string { return endpointIP(n, 0) }

func (n *demoNode) register(ctx context.Context, name string, port int) error {
	if err := n.node.Services().Register(ctx, client.Service{Name: name, Address: n.serviceAddr(), Port: port}, nil); err != nil {
		return fmt.Errorf("register %s on %s: %w", name, n.name, err)
	}
	return nil
}

// registerSamples registers the service web on every node, and db on the first node that
// is not a server, if there is one. It waits until all nodes resolve both.
func (c *cluster) registerSamples(ctx context.Context) error {
	for _, n := range c.nodes {
		if err := n.register(ctx, "web", 8080); err != nil {
			return err
		}
	}
	db := c.nodes[min(servers, len(c.nodes)-1)]
	if err := db.register(ctx, "db", 5432); err != nil {
		return err
	}
	if _, err := c.waitResolved(ctx, "web", c.nodes...); err != nil {
		return err
	}
	_, err := c.waitResolved(ctx, "db", db)
	return err
}

// waitResolved waits until DNS at every running node returns exactly the service's instances
// on the given hosts.
func (c *cluster) waitResolved(ctx context.Context, service string, hosts ...*demoNode) (time.Duration, error) {
	var want []string
	for _, n := range hosts {
		want = append(want, n.serviceAddr())
	}
	slices.Sort(want)
	return pollUntil(ctx, func(ctx context.Context) (string, error) {
		for _, n := range c.running() {
			got, err := n.resolve(ctx, service+serviceDomain)
			if err != nil {
				return "", err
			}
			if !slices.Equal(got, want) {
				return fmt.Sprintf("%s resolves %s to %v, not %v", n.name, service, got, want), nil
			}
		}
		return "", nil
	})
}

func (s *shell) services(ctx context.Context, _ []string) error {
	if err := s.current.checkUp(); err != nil {
		return err
	}
	found, err := s.current.node.Services().Instances(ctx, nil)
	if err != nil {
		return err
	}
	t := display.NewTable(s.out, "SERVICE", "NODE", "ADDRESS", "STATUS")
	for _, i := range found.Instances {
		t.Row(i.Service.Name, i.Node.Name, i.Host(), string(i.Status))
	}
	return t.Flush()
}

func (s *shell) register(ctx context.Context, args []string) error {
	if err := s.current.checkUp(); err != nil {
		return err
	}
	if err := s.current.register(ctx, args[0], 8080); err != nil {
		return err
	}
	fmt.Fprintf(s.out, "registered %s at %s\n", args[0], s.current.serviceAddr())
	return nil
}

func (s *shell) dig(ctx context.Context, args []string) error {
	if err := s.current.checkUp(); err != nil {
		return err
	}
	name := args[0]
	if !strings.Contains(name, ".") {
		name += serviceDomain
	}
	answer, err := s.current.resolve(ctx, name)
	if err != nil {
		return err
	}
	fmt.Fprintln(s.out, strings.Join(answer, "\n"))
	return nil
}

// loseServers kills all servers, and checks that discovery works at the other nodes.
func (t *tour) loseServers(ctx context.Context) (string, error) {
	if err := t.c.registerSamples(ctx); err != nil {
		return "", err
	}
	if err := t.c.storeConfig(ctx); err != nil {
		return "", err
	}
	for _, n := range t.c.nodes[:servers] {
		if err := t.c.kill(ctx, n); err != nil {
			return "", err
		}
	}
	agents := t.c.running()
	if err := agents[0].register(ctx, "cache", 6379); err != nil {
		return "", err
	}
	registered, err := t.c.waitResolved(ctx, "cache", agents[0])
	if err != nil {
		return "", err
	}
	dropped, err := t.c.waitResolved(ctx, "web", agents...)
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("a new service resolves after %v; DNS omits the instances on the dead servers after %v",
		display.Duration(registered), display.Duration(registered+dropped)), nil
}
