//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/consul/api"
	"golang.org/x/sys/unix"

	"github.com/meshkv/meshkv/compat/consul/internal/testbed"
	"github.com/meshkv/meshkv/internal/testutil/agents"
)

const (
	instancesPerService = 10
	queriesPerService   = 2
	changesPerSecond    = 50
	// busyWindows is the length of the period with changes, in multiples of -time. Each
	// period must be long enough to include garbage collections, or the median omits them.
	busyWindows = 8
)

func serviceName(i int) string { return "service-" + strconv.Itoa(i) }

func instanceID(service, i int) string { return fmt.Sprintf("%s-%d", serviceName(service), i) }

// A scaleRun is the scale benchmark on one cluster. It fills the catalog, keeps blocking
// queries open at one agent, and changes checks at another.
type scaleRun struct {
	cluster *testbed.Cluster
	traffic trafficCounter
	empty   float64 // bytes per second between the nodes while the catalog was empty
	changes int     // changes so far

	started, woken atomic.Int64   // blocking queries that have their first result, and later results
	wokenBy        []atomic.Int64 // later results by service

	failed context.Context // done once a blocking query has failed
	fail   context.CancelCauseFunc
}

func scale(c *testbed.Cluster) (func() ([]figure, error), error) {
	s := &scaleRun{cluster: c, traffic: trafficCounter(c.Product), wokenBy: make([]atomic.Int64, *services)}
	s.failed, s.fail = context.WithCancelCause(context.Background())
	err := s.traffic.install()
	if err != nil {
		return nil, err
	}
	time.Sleep(*window) // let the cluster finish forming
	if s.empty, err = s.traffic.rate(); err != nil {
		return nil, err
	}
	if err := s.register(); err != nil {
		return nil, err
	}
	for service := range *services {
		if _, err := awaitPassing(c.Nodes[reader], serviceName(service), instancesPerService, 0); err != nil {
			return nil, err
		}
	}
	for i := range *services * queriesPerService {
		go s.follow(i % *services) // ends when the cluster stops
	}
	return s.round, s.await("the first results", &s.started, int64(*services*queriesPerService))
}

// register spreads the instances over all nodes but the reader. The first instance of
// each service is at the writer.
func (s *scaleRun) register() error {
	errs := make([]error, instancesPerService)
	var wg sync.WaitGroup
	for i := range instancesPerService {
		agent := s.cluster.Nodes[(writer+i)%reader].Client.Agent()
		wg.Go(func() {
			for service := 0; service < *services && errs[i] == nil; service++ {
				errs[i] = agent.ServiceRegister(instance(serviceName(service), instanceID(service, i)))
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// follow repeats a blocking query on its own connection, until a request fails. It does
// not parse the results, to leave the CPU to the agents. It accepts stale results and
// declines gzip, both of which save Consul work.
func (s *scaleRun) follow(service int) {
	client := http.Client{Transport: &http.Transport{DisableCompression: true}}
	url := "http://" + s.cluster.Nodes[reader].HTTP() + "/v1/health/service/" + serviceName(service) + "?stale&wait=10m&index="
	for index := "0"; ; {
		resp, err := client.Get(url + index)
		if err == nil {
			_, err = io.Copy(io.Discard, resp.Body)
			resp.Body.Close()
		}
		if err == nil && resp.StatusCode != http.StatusOK {
			err = errors.New(resp.Status)
		}
		if err != nil {
			s.fail(fmt.Errorf("blocking query: %w", err))
			return
		}
		if index == "0" {
			s.started.Add(1)
		} else {
			s.wokenBy[service].Add(1)
			s.woken.Add(1)
		}
		index = resp.Header.Get("X-Consul-Index")
	}
}

// await waits until a counter of results has reached want, or a blocking query fails.
func (s *scaleRun) await(what string, results *atomic.Int64, want int64) error {
	return agents.Await(s.failed, agents.Timeout, what, func(context.Context) error {
		if got := results.Load(); got < want {
			return fmt.Errorf("got %d of %d results", got, want)
		}
		return nil
	})
}

// round measures a quiet period, and then one with changes.
func (s *scaleRun) round() ([]figure, error) {
	idle, err := s.traffic.rate()
	if err != nil {
		return nil, err
	}
	nodes := s.cluster.Nodes
	before, err := cpuTimes(nodes)
	if err != nil {
		return nil, err
	}
	woken, start := s.woken.Load(), time.Now()

	count := max(1, min(*services, int(busyWindows*window.Seconds()*changesPerSecond))) // no service changes twice
	wokenBefore := make(map[int]int64, count)                                           // by changed service
	errs := make([]error, count)
	var wg sync.WaitGroup
	for i := range count {
		time.Sleep(time.Until(start.Add(time.Duration(i) * time.Second / changesPerSecond)))
		service, status := s.changes%*services, []string{api.HealthCritical, api.HealthPassing}[s.changes / *services % 2]
		s.changes++
		wokenBefore[service] = s.wokenBy[service].Load()
		// A slow request must not delay the next change.
		wg.Go(func() {
			errs[i] = nodes[writer].Client.Agent().UpdateTTL("service:"+instanceID(service, 0), "", status)
		})
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	for service, before := range wokenBefore {
		if err := s.await("a change of "+serviceName(service), &s.wokenBy[service], before+queriesPerService); err != nil {
			return nil, err
		}
	}
	took := time.Since(start)
	after, err := cpuTimes(nodes)
	if err != nil {
		return nil, err
	}
	perChange, total := make([]float64, len(nodes)), 0.0
	for i := range nodes {
		perChange[i] = (after[i] - before[i]).Seconds() * 1000 / float64(count)
		total += perChange[i]
	}
	return []figure{
		{"changes per second", float64(count) / took.Seconds()},
		{fmt.Sprintf("queries woken per change, %d affected", queriesPerService), float64(s.woken.Load()-woken) / float64(count)},
		{"CPU time of the queried agent per change, ms", perChange[reader]},
		{"CPU time of the changing agent per change, ms", perChange[writer]},
		{"CPU time of all five nodes per change, ms", total},
		{"idle traffic between nodes, empty catalog, bytes/s", s.empty},
		{"idle traffic between nodes, full catalog, bytes/s", idle},
	}, nil
}

// cpuTimes returns the CPU time that each node has used.
func cpuTimes(nodes []*testbed.Node) ([]time.Duration, error) {
	times := make([]time.Duration, len(nodes))
	for i, n := range nodes {
		var t unix.Timespec
		if err := unix.ClockGettime(int32(^n.PID()<<3|2), &t); err != nil { // the clock ID of clock_getcpuclockid(3)
			return nil, fmt.Errorf("read the CPU time of %s: %w", n.Name, err)
		}
		times[i] = time.Duration(t.Nano())
	}
	return times, nil
}

// A trafficCounter counts the bytes, with IP headers, on the peer ports of a product.
type trafficCounter testbed.Product

func (c trafficCounter) install() error {
	_, err := nft(fmt.Sprintf("add table ip %[1]s; add counter ip %[1]s peers; add chain ip %[1]s out { type filter hook output priority 0; }; "+
		"add rule ip %[1]s out th dport {%[2]s} counter name peers accept; add rule ip %[1]s out th sport {%[2]s} counter name peers",
		c, strings.Join(testbed.Product(c).PeerPorts(), ",")))
	return err
}

// rate returns the bytes per second during the next measurement window.
func (c trafficCounter) rate() (float64, error) {
	reset := fmt.Sprintf("reset counter ip %s peers", c) // prints the old value
	if _, err := nft(reset); err != nil {
		return 0, err
	}
	time.Sleep(*window)
	out, err := nft(reset)
	if err != nil {
		return 0, err
	}
	match := regexp.MustCompile(`bytes (\d+)`).FindStringSubmatch(out)
	if match == nil {
		return 0, fmt.Errorf("nft printed no byte count: %s", out)
	}
	bytes, err := strconv.ParseFloat(match[1], 64)
	return bytes / window.Seconds(), err
}

func nft(commands string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	return agents.Output(exec.CommandContext(ctx, "nft", commands))
}
