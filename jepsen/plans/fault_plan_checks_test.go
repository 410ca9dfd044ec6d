//go:build linux

package plans

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/operator"
	"github.com/meshkv/meshkv/node/holdings"
)

const (
	// The core has coreSettles to adapt to the permanent faults, and is then observed for
	// coreObserved. Each of its checks may take coreTimeout more.
	coreSettles, coreObserved, coreTimeout = 12 * time.Second, 40 * time.Second, 15 * time.Second
	coreService                            = "core"

	churnInterval = 5 * time.Second
	churnSpace    = "churn"
	// soakRounds is the number of agents that are replaced during the soak.
	soakRounds = 48
)

// failureRecord matches the log record of a node that declares another one failed.
var failureRecord = regexp.MustCompile(`(?m)^(\w+) .*msg="member failed".* peer=(\w+)`)

// checkCore checks that the core works while the faults of all other nodes stay in place,
// like the liveness mode of TigerBeetle's simulator.
func (r *faultRun) checkCore(core []*managedNode) {
	r.notef("the core is %v", core)
	inCore := func(name string) bool { return slices.Contains(core, r.find(name)) }
	time.Sleep(coreSettles)
	settled := len(r.log.String())
	r.atEach(core, "register a service", func(ctx context.Context, n *managedNode) error {
		return n.conn.Services().Register(ctx, client.Service{Name: coreService}, &client.RegisterOptions{Transient: true})
	})
	observed := coreObserved
	if r.plan.Churn || r.plan.Soak { // a node that is away for longer than RetireAfter may lose writes
		observed = shortRetireAfter - shortRenewAfter - coreSettles - recoveryTime
	}
	permanent := slices.DeleteFunc(slices.Clone(r.faults), func(f *fault) bool { return !f.step.Has(operator.Forever) })
	r.askDoctors(observed-doctorTimeout, permanent, time.Now().Add(observed), core)
	time.Sleep(observed)
	for _, m := range failureRecord.FindAllStringSubmatch(r.log.String()[settled:], -1) {
		if inCore(m[1]) && inCore(m[2]) {
			r.failf(operator.FalseFailure, "%s has declared %s failed, and both are in the core", m[1], m[2])
		}
	}
	for _, n := range r.filter(func(n *managedNode) bool { return !n.running() }) {
		if !slices.ContainsFunc(failureRecord.FindAllStringSubmatch(r.log.String(), -1), func(m []string) bool { return m[2] == n.name }) {
			r.failf(operator.NotLive, "no node has declared %s failed, which is down", n.name)
		}
	}
	r.atEach(core, "strong write", func(ctx context.Context, n *managedNode) error {
		return r.load.write(ctx, n.name, n.conn, mainSpace, operator.Strong)
	})
	r.atEach(core, "eventual write", func(ctx context.Context, n *managedNode) error {
		return r.load.write(ctx, n.name, n.conn, eventualSpace, operator.Local)
	})
	r.checkConverged(operator.NotLive, coreTimeout, core)
	r.atEach(core, "find the core's services", func(ctx context.Context, at *managedNode) error {
		passing, err := at.conn.Services().Instances(ctx, &client.ServiceQuery{Service: coreService, Status: []client.CheckStatus{client.CheckPassing}})
		for _, n := range core {
			if err == nil && !slices.ContainsFunc(passing.Instances, func(i client.ServiceInstance) bool { return i.Node.Name == n.name }) {
				err = fmt.Errorf("the instance of %s is not passing", n.name)
			}
		}
		return err
	})
}

// atEach repeats an action at each node until it has succeeded at all of them, or coreTimeout
// has passed. The nodes act concurrently: each may first time out on a server outside the
// core, and these independent delays must not add up.
func (r *faultRun) atEach(nodes []*managedNode, what string, action func(context.Context, *managedNode) error) {
	succeeded := make([]bool, len(nodes))
	r.retry(operator.NotLive, coreTimeout, func(ctx context.Context) error {
		errs := make([]error, len(nodes))
		var wg sync.WaitGroup
		for i, n := range nodes {
			if succeeded[i] {
				continue
			}
			wg.Go(func() {
				if err := action(ctx, n); err != nil {
					errs[i] = fmt.Errorf("%s at %s: %w", what, n.name, err)
				}
				succeeded[i] = errs[i] == nil
			})
		}
		wg.Wait()
		return errors.Join(errs...)
	})
}

// checkConverged waits until the nodes' replicas of each eventual keyspace have the same contents.
func (r *faultRun) checkConverged(rule operator.Rule, timeout time.Duration, nodes []*managedNode) {
	keyspaces := []string{eventualSpace}
	for _, j := range r.jobs {
		if !j.Strong {
			keyspaces = append(keyspaces, j.Name)
		}
	}
	r.checkDigests(rule, timeout, nodes, keyspaces)
}

func (r *faultRun) checkDigests(rule operator.Rule, timeout time.Duration, nodes []*managedNode, keyspaces []string) {
	for _, keyspace := range keyspaces {
		r.retry(rule, timeout, func(ctx context.Context) error {
			byDigest := make(map[string][]string)
			for _, n := range nodes {
				if n.partial && keyspace != eventualSpace {
					continue
				}
				ks, err := n.conn.Keyspace(ctx, keyspace)
				if err != nil {
					return err
				}
				d, err := ks.Digest(ctx)
				if err != nil {
					return fmt.Errorf("digest of %s at %s: %w", keyspace, n.name, err)
				}
				byDigest[d.Digest] = append(byDigest[d.Digest], n.name)
			}
			if len(byDigest) > 1 {
				return fmt.Errorf("the digests of %s differ: %v", keyspace, byDigest)
			}
			return nil
		})
	}
}

// replaceAgent destroys the oldest ordinary agent without clients, and starts a new one.
// The old agent first overwrites a key, so that it leaves an entry in the version vector
// of a keyspace whose contents do not grow.
func (r *faultRun) replaceAgent() {
	r.nextChurn = time.Now().Add(churnInterval)
	zone := zoneNames[0]
	spare := r.filter(func(n *managedNode) bool { return !n.server && !n.nat && !n.partial && !slices.Contains(r.served, n) })
	if len(spare) > 0 {
		old := spare[0]
		ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
		defer cancel()
		ks, err := old.conn.Keyspace(ctx, churnSpace)
		if err == nil {
			_, err = ks.Put(ctx, "last", []byte(old.name), nil)
		}
		if err != nil && !r.disturbed(time.Now()) {
			r.failf(operator.Unavailable, "eventual write at %s: %v", old.name, err)
		}
		time.Sleep(100 * time.Millisecond)
		r.terminate(old)
		r.removeNode(old)
		zone = old.zone
	}
	n := r.addNode(false)
	n.zone = zone
	r.issueJoinToken(n, r.contact())
	r.start(n)
}

// soak keeps replacing the agents of an otherwise idle cluster, and checks that the
// resources of a server, and of the whole cluster, level off.
func (r *faultRun) soak() {
	r.notef("soak")
	const leak = soakRounds / 3 / 2 // half of the growth that one item for each lost agent causes
	resources := []operator.Resource{
		{Name: "version vector entries", Slack: 1.5 * leak}, // they are retired in batches
		{Name: "member records", Slack: leak},
		{Name: "system keys", Slack: leak, Noise: 0.2},
		{Name: "links", Slack: leak},
		{Name: "goroutines", Slack: leak, Noise: 0.05},
		{Name: "bytes per second", Noise: 0.3},
	}
	network := r.bed.Cluster.Net
	for range soakRounds {
		sent := network.Sent()
		r.replaceAgent()
		nodetest.Settle(churnInterval)
		traffic := int(network.Sent()-sent) / int(churnInterval.Seconds())
		var u usage
		r.retry(operator.Unavailable, time.Minute, func(ctx context.Context) (err error) {
			u, err = usageOf(ctx, r.contact().conn)
			return err
		})
		for i, sample := range []int{u.clockEntries, u.members, u.systemKeys, u.links, runtime.NumGoroutine(), traffic} {
			resources[i].Samples = append(resources[i].Samples, float64(sample))
		}
	}
	for _, resource := range resources {
		r.notef("%s: %.0f", resource.Name, resource.Samples)
	}
	if v := operator.CheckLevel(resources); v != nil {
		panic(v)
	}
}

// A usage is the amount of a node's state that depends on the cluster's history.
type usage struct{ clockEntries, members, systemKeys, links int }

func usageOf(ctx context.Context, c *client.Client) (u usage, err error) {
	status, err := c.Status(ctx)
	if err != nil {
		return u, err
	}
	u.links = len(status.Links)
	for _, count := range status.Members {
		u.members += count
	}
	for _, ks := range status.Keyspaces {
		if ks.Name == churnSpace {
			u.clockEntries = ks.ClockEntries
		}
	}
	for _, name := range []string{holdings.Members, holdings.Catalog, holdings.Strong, holdings.Seals} {
		ks, err := c.Keyspace(ctx, name)
		if err != nil {
			return u, err
		}
		info, err := ks.Info(ctx)
		if err != nil {
			return u, err
		}
		u.systemKeys += info.Cells
	}
	return u, nil
}
