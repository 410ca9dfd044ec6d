package readreplica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/internal/base/fanout"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/forward"
	"github.com/meshkv/meshkv/node/internal/peers"
)

const (
	// maxCompared is the most mirrors that one call of Compare reads in full.
	maxCompared = 32
	// maxConcurrentComparisons is the most mirrors that Compare reads at the same time.
	maxConcurrentComparisons = 4
	// catchUpTimeout is how long a mirror may take to reach the compared revision.
	catchUpTimeout = 3 * time.Second
)

// Compare extends c, the result of comparing a keyspace's Raft voters, with the results
// for its mirrors (read-only replicas). If a mirror has diverged, Compare makes all
// nodes rebuild their mirrors.
func (m *Mirrors) Compare(ctx context.Context, forwarder *forward.Forwarder, c *client.ReplicaComparison) {
	if holdings.IsSystem(c.Name) {
		return
	}
	ctx, cancel := wait.WithMargin(ctx)
	defer cancel()
	e, _ := m.cfg.Strong.Entry(c.Name)
	origin, _, _ := identity(e, m.resyncs(c.Name)) // on error, the keyspace has no mirrors, so origin is never used
	r, _ := m.cfg.Strong.Replica(c.Name)
	c.ReadOnly = compareAll(ctx, forwarder, c.Name, m.cfg.Directory.View().Readers(e.Keyspace.Name), func() (*machine.View, error) {
		if r == nil {
			return nil, fmt.Errorf("node %s has no replica to compare with; run the check at a voter (a server that replicates the keyspace)", m.cfg.Name)
		}
		return r.Read(ctx)
	})
	if r == nil && m.cfg.Replicas.Wants(c.Name) {
		c.ReadOnly = append(c.ReadOnly, client.ReadOnlyReplica{Node: m.cfg.Name, Why: "run the check at a voter"})
	}
	if i := slices.IndexFunc(c.ReadOnly, func(r client.ReadOnlyReplica) bool { return r.Differs }); i >= 0 {
		c.Equal = false
		m.resync(ctx, c.Name, origin, c.ReadOnly[i].Why)
	}
}

// compareAll compares the mirrors at the given nodes with the voters' state, which the
// function read returns.
func compareAll(ctx context.Context, forwarder *forward.Forwarder, name string, nodes []*peers.Member, read func() (*machine.View, error)) []client.ReadOnlyReplica {
	results := make([]client.ReadOnlyReplica, len(nodes))
	work := fanout.New(maxConcurrentComparisons)
	defer work.Wait()
	checked := 0
	for i, m := range nodes {
		result := &results[i]
		result.Node = m.Name
		switch {
		case !m.Alive():
			result.Why = "the node has failed"
			continue
		case checked == maxCompared:
			result.Why = fmt.Sprintf("not compared: only %d read-only replicas are listed; the others verify themselves", maxCompared)
			continue
		}
		checked++
		work.Go(func() {
			err := forwarder.Client(ctx, m.Name, func(ctx context.Context, remote *client.Client) (err error) {
				result.Why, err = compareRemote(ctx, remote, name, read)
				return err
			})
			if result.Compared, result.Differs = err == nil, result.Why != ""; err != nil {
				result.Why = err.Error()
			}
		})
	}
	return results
}

// compareRemote waits until the mirror at another node has caught up, and then returns how it
// differs from the voters' state, or "".
func compareRemote(ctx context.Context, node *client.Client, name string, read func() (*machine.View, error)) (difference string, err error) {
	before, err := read()
	if err != nil {
		return "", err
	}
	reached := func(s client.StrongStatus) bool {
		return s.Name == name && s.Role == "copy" && s.Revision >= uint64(before.Status().Revision)
	}
	for giveUp := time.Now().Add(catchUpTimeout); ; {
		st, err := node.Status(ctx)
		if err != nil {
			return "", err
		}
		if slices.ContainsFunc(st.Strong, reached) {
			break
		}
		if time.Now().After(giveUp) || wait.Sleep(ctx, announceInterval/2) != nil {
			return "", errors.New("it has not caught up with the voters (the keyspace's Raft servers), so it cannot be compared yet")
		}
	}
	ks, err := node.Keyspace(ctx, name)
	if err != nil {
		return "", err
	}
	return compareEntries(ks.List(ctx, "", &client.ListOptions{Local: true}), before, read)
}
