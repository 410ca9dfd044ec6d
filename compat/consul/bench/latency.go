//go:build linux

package main

import (
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/consul/api"

	"github.com/meshkv/meshkv/compat/consul/internal/testbed"
	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// instance returns the registration of a passing instance with a TTL check.
func instance(service, id string) *api.AgentServiceRegistration {
	return &api.AgentServiceRegistration{Name: service, ID: id, Port: 8080, Check: &api.AgentServiceCheck{TTL: "24h", Status: api.HealthPassing}}
}

// awaitPassing follows a blocking query until a service has the given number of passing
// instances. It starts at the given index, and returns the last one.
func awaitPassing(n *testbed.Node, service string, count int, index uint64) (uint64, error) {
	ctx, cancel := context.WithTimeout(context.Background(), agents.Timeout)
	defer cancel()
	for {
		entries, meta, err := n.Client.Health().Service(service, "", true, (&api.QueryOptions{WaitIndex: index}).WithContext(ctx))
		if err != nil {
			return 0, fmt.Errorf("wait for %d passing instances of %s: %w", count, service, err)
		}
		if index = meta.LastIndex; len(entries) == count {
			return index, nil
		}
	}
}

// latency measures the time from the start of a request that changes a service until a
// blocking query at another agent returns the change. It also measures a request that one
// idle agent answers from memory, which is a lower bound for those times.
func latency(c *testbed.Cluster) (func() ([]figure, error), error) {
	const (
		service = "web"
		settle  = 10 * time.Millisecond // for the query to start blocking
	)
	agent := c.Nodes[writer].Client.Agent()
	index, err := awaitPassing(c.Nodes[reader], service, 0, 0)

	// timed returns how many milliseconds pass until the service has the given number of
	// passing instances.
	timed := func(passing int, change func() error) (float64, error) {
		var seen time.Time
		done := make(chan error, 1)
		go func() {
			var err error
			index, err = awaitPassing(c.Nodes[reader], service, passing, index)
			seen = time.Now()
			done <- err
		}()
		time.Sleep(settle)
		start := time.Now()
		if err := change(); err != nil {
			return 0, err
		}
		err := <-done
		return float64(seen.Sub(start)) / float64(time.Millisecond), err
	}
	report := func(status string) func() error {
		return func() error { return agent.UpdateTTL("service:"+service, "", status) }
	}
	steps := []struct {
		name    string
		passing int
		change  func() error
	}{
		{"registration", 1, func() error { return agent.ServiceRegister(instance(service, service)) }},
		{"failed check", 0, report(api.HealthCritical)},
		{"recovered check", 1, report(api.HealthPassing)},
		{"deregistration", 0, func() error { return agent.ServiceDeregister(service) }},
	}
	return func() (figures []figure, err error) {
		samples := make([][]float64, len(steps))
		var roundTrips []float64
		for end := time.Now().Add(*window); len(samples[0]) == 0 || time.Now().Before(end); {
			for i, s := range steps {
				took, err := timed(s.passing, s.change)
				if err != nil {
					return nil, fmt.Errorf("%s: %w", s.name, err)
				}
				samples[i] = append(samples[i], took)
			}
			time.Sleep(settle)
			start := time.Now()
			if _, err := agent.Services(); err != nil {
				return nil, err
			}
			roundTrips = append(roundTrips, time.Since(start).Seconds()*1000)
		}
		for i, s := range steps {
			figures = append(figures, figure{s.name + " until seen at another agent, ms", median(samples[i])})
		}
		return append(figures, figure{"one request to an idle agent, ms", median(roundTrips)}), nil
	}, err
}
