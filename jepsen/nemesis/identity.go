//go:build linux

package nemesis

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/jepsen/cuts"
	"github.com/meshkv/meshkv/jepsen/damage"
	"github.com/meshkv/meshkv/jepsen/lab"
)

const (
	// joinTimeout bounds the time until all nodes see each other.
	joinTimeout = time.Minute
	// A twin accepts isolatedWrites writes before it can reach the cluster, or as many
	// as fit into isolatedTime.
	isolatedWrites = 20
	isolatedTime   = 3 * time.Second
	// duplicateExitTimeout bounds how long a node with a duplicate name may run after
	// it reaches the cluster. It may spend 30 s of that time handing off its
	// unreplicated writes.
	duplicateExitTimeout = 40 * time.Second
	// duplicateWriteInterval is the time between writes to a node with a duplicate
	// name.
	duplicateWriteInterval = 20 * time.Millisecond
	// duplicateKeyspace receives those writes. No workload uses it.
	duplicateKeyspace = "offered"
)

// identityKinds returns the faults in which one node can be mistaken for another,
// because it has the same name, disk or address.
func identityKinds() []Kind {
	return []Kind{
		{Name: "namesake", About: "start a second node with the name of a live node and an empty disk", Requires: needsPeers, Inject: namesake},
		{Name: "twin", About: "start a second node with the name of a live node and a copy of its disk", Requires: needsPeers, Inject: twin},
		{Name: "reuse", About: "kill a node and give its address to a node of another cluster", Requires: needsPeers, Inject: reuse},
	}
}

func needsPeers(c *lab.Cluster) error {
	if len(c.Nodes) < 2 {
		return errors.New("identity faults require at least 2 nodes")
	}
	return nil
}

// awaitMembers waits until all nodes see each other. Identity faults need this, because
// a name belongs to the node that the cluster saw first.
func (s *Scene) awaitMembers(ctx context.Context) error {
	return s.AwaitMembers(ctx, joinTimeout)
}

func namesake(ctx context.Context, s *Scene) (Fault, error) {
	n := s.randomNode()
	g, err := s.Namesake(n)
	if err != nil {
		return Fault{}, err
	}
	return s.runDuplicate(ctx, n, g, "an empty disk", nil)
}

// twin kills a node, copies its disk, restarts it, and starts a second node from the
// copy. If the network can be partitioned, the copy first accepts writes in isolation,
// so that it has writes that no other node has.
func twin(ctx context.Context, s *Scene) (Fault, error) {
	n := s.randomNode()
	if err := s.Await(ctx, []*lab.Node{n}, catchUpTimeout, "accept a write", func(n *lab.Node) (bool, error) {
		err := put(ctx, n, "first") // an isolated node rejects writes to a keyspace that it does not know
		return err == nil, err
	}); err != nil {
		return Fault{}, err
	}
	g, err := s.Namesake(n)
	if err != nil {
		return Fault{}, err
	}
	if err := n.Kill(); err != nil { // the copy must be a point-in-time snapshot
		return Fault{}, err
	}
	c, err := damage.Replace(g.Data(), n.Data())
	if err = errors.Join(err, s.Start(n)); err != nil {
		return Fault{}, err
	}
	var cut *cuts.Cut
	if !s.Plain() {
		if cut, err = cuts.Inject(s.Switch, cuts.Fault{Name: "twin", Pairs: cuts.BothWays([]string{g.Name}, lab.Names(s.Nodes))}); err != nil {
			return Fault{}, err
		}
	}
	return s.runDuplicate(ctx, n, g, "a copy of its disk, "+c.String(), cut)
}

// runDuplicate starts g, which has the same name as n, and writes to it until it exits.
// If cut is not nil, it isolates g, and is healed after the first writes.
func (s *Scene) runDuplicate(ctx context.Context, n, g *lab.Node, disk string, cut *cuts.Cut) (f Fault, err error) {
	defer func() {
		if err != nil {
			err = errors.Join(err, s.RemoveGuest(g))
		}
	}()
	voters, err := s.voters(ctx)
	if err = errors.Join(err, s.awaitMembers(ctx)); err != nil {
		return Fault{}, err
	}
	if err := s.Start(g); err != nil {
		return Fault{}, err
	}
	pid := g.Pid()
	var alone []string
	if cut != nil {
		alone, _ = writeUntilExit(ctx, g, isolatedWrites, isolatedTime)
		if err := cut.Heal(); err != nil {
			return Fault{}, err
		}
	}
	began := time.Now()
	acked, exited := writeUntilExit(ctx, g, math.MaxInt, duplicateExitTimeout)
	acked = append(acked, alone...)
	how, violation := fmt.Sprintf("exited on its own after %v", time.Since(began).Round(time.Millisecond)), error(nil)
	if !exited {
		how = fmt.Sprintf("was still running after %v", duplicateExitTimeout)
		violation = fmt.Errorf("two live nodes have the name %s", n.Name)
	}
	return Fault{
		What: fmt.Sprintf("a second %s started with %s", n.Name, disk),
		Proof: func(context.Context) (string, error) {
			fate := "started"
			switch {
			case g.LogContains("node started"):
			case g.LogContains("a node of this name is running"), // a secured cluster refuses to issue it a certificate
				g.LogContains("node name taken"): // with a slow disk, it detects the conflict before it has finished starting
				fate = "was rejected"
			default:
				return "", fmt.Errorf("pid %d did not start as a node:\n%s", pid, agents.Tail(g.Log()))
			}
			return fmt.Sprintf("pid %d %s as %s, accepted %d writes, and %s", pid, fate, n.Name, len(acked), how), nil
		},
		Heal: func(ctx context.Context) error {
			end, err := s.RestartIfExited(ctx, n)
			if end != "" {
				violation = errors.Join(violation, fmt.Errorf("the original %s exited: %s", n.Name, end))
			}
			return errors.Join(err, s.RemoveGuest(g))
		},
		Verify: func(ctx context.Context) error {
			now, err := s.voters(ctx)
			if err == nil && !slices.Equal(now, voters) {
				err = fmt.Errorf("the voters changed from %v to %v", voters, now)
			}
			return errors.Join(violation, err, s.awaitKeys(ctx, acked))
		},
	}, nil
}

// put writes a key durably to duplicateKeyspace.
func put(ctx context.Context, n *lab.Node, key string) error {
	return n.Do(ctx, "PUT", "/v1/kv/"+duplicateKeyspace+"/"+key+"?durable=true", key, nil)
}

// writeUntilExit writes to g until g exits, enough writes have succeeded, or the
// timeout expires. It returns the acknowledged keys and whether g exited.
func writeUntilExit(ctx context.Context, g *lab.Node, enough int, timeout time.Duration) (acked []string, exited bool) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for i := 0; ctx.Err() == nil && len(acked) < enough; i++ {
		key := fmt.Sprintf("%s-%v-%d", g.Name, timeout, i)
		if put(ctx, g, key) == nil {
			acked = append(acked, key)
		}
		pause, done := context.WithTimeout(ctx, duplicateWriteInterval)
		err := g.AwaitEnd(pause)
		done()
		if err == nil {
			return acked, true
		}
	}
	return acked, false
}

// awaitKeys waits until every node has the given keys of duplicateKeyspace.
func (s *Scene) awaitKeys(ctx context.Context, keys []string) error {
	return s.Await(ctx, s.Nodes, catchUpTimeout, "receive the writes that the duplicate accepted", func(n *lab.Node) (bool, error) {
		var missing []string
		for _, key := range keys {
			if err := n.Do(ctx, "GET", "/v1/kv/"+duplicateKeyspace+"/"+key, "", nil); err != nil {
				missing = append(missing, key)
			}
		}
		if len(missing) > 0 {
			return false, fmt.Errorf("%d of %d writes are missing, starting with %s", len(missing), len(keys), missing[0])
		}
		return true, nil
	})
}

// voters lists the server, replica ID and role of each replica of the strong keyspace.
// It returns nil if the workload has no strong keyspace.
func (s *Scene) voters(ctx context.Context) (all []string, err error) {
	if s.Keyspace == "" {
		return nil, nil
	}
	_, info, err := s.AwaitLeader(ctx, s.Keyspace, electionTimeout)
	for _, v := range info.Voters {
		all = append(all, fmt.Sprintf("%s %s %s", v.Server, v.Replica, v.Role))
	}
	slices.Sort(all)
	return all, err
}

// reuse kills a node and gives its address to a node of another cluster with the same
// --cluster name. The dead node's peers keep trying to reach it at that address.
func reuse(ctx context.Context, s *Scene) (f Fault, err error) {
	n := s.randomNode()
	var foreign []*lab.Node
	end := func() error {
		var errs []error
		for _, g := range foreign {
			errs = append(errs, s.RemoveGuest(g))
		}
		return errors.Join(append(errs, s.Start(n))...)
	}
	if err := n.Kill(); err != nil {
		return Fault{}, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, end())
		}
	}()
	seed, err := s.NewForeignNode("stranger1", nil, nil)
	if err != nil {
		return Fault{}, err
	}
	foreign = append(foreign, seed)
	g, err := s.NewForeignNode("stranger2", seed, n)
	if err != nil {
		return Fault{}, err
	}
	foreign = append(foreign, g)
	if err := errors.Join(s.Start(seed), s.Start(g)); err != nil {
		return Fault{}, err
	}
	if err := s.Await(ctx, foreign, joinTimeout, "see the other foreign node", func(at *lab.Node) (bool, error) {
		status, err := at.Members(ctx)
		return status["stranger1"] == "alive" && status["stranger2"] == "alive", err
	}); err != nil {
		return Fault{}, err
	}
	var mixed error
	return Fault{
		What: fmt.Sprintf("%s killed, and its address given to a node of another cluster", n.Name),
		Proof: func(context.Context) (string, error) {
			return fmt.Sprintf("pid %d at %s has joined its own seed", g.Pid(), g.Mesh), nil
		},
		Heal: func(ctx context.Context) error {
			mixed = errors.Join(checkNoMember(ctx, s.Others(n), "stranger"), checkNoMember(ctx, foreign, "n"))
			return end()
		},
		Verify: func(context.Context) error { return mixed },
	}, nil
}

// checkNoMember returns an error if any of nodes lists a member whose name starts with
// prefix.
func checkNoMember(ctx context.Context, nodes []*lab.Node, prefix string) error {
	for _, n := range nodes {
		status, err := n.Members(ctx)
		if err != nil {
			return err
		}
		for name := range status {
			if strings.HasPrefix(name, prefix) {
				return fmt.Errorf("two clusters have merged: %s at %s lists the member %s", n.Name, n.Mesh, name)
			}
		}
	}
	return nil
}
