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

	"github.com/meshkv/meshkv/jepsen/cuts"
	"github.com/meshkv/meshkv/jepsen/damage"
	"github.com/meshkv/meshkv/jepsen/lab"
	"github.com/meshkv/meshkv/jepsen/process"
)

const (
	// metWithin bounds the time until all nodes see each other.
	metWithin = time.Minute
	// aloneWrites are taken by a twin before it reaches the cluster, or as many as there are in aloneFor.
	aloneWrites = 20
	aloneFor    = 3 * time.Second
	// endsWithin bounds the life of an agent that has another's name, once it reaches the cluster. To hand over what it alone has may
	// take it 30 s of that.
	endsWithin = 40 * time.Second
	// offerEvery is the time between two writes to such an agent.
	offerEvery = 20 * time.Millisecond
	// offered is the keyspace of these writes: workloads know nothing of it.
	offered = "offered"
)

// identityKinds are faults in which an agent is taken for another one: by its name, its disk or its address.
func identityKinds() []Kind {
	return []Kind{
		{Name: "namesake", About: "an agent with the name of a live node and an empty disk starts beside it", Without: needsPeers, Begin: namesake},
		{Name: "twin", About: "an agent with the name of a live node and a copy of its disk starts beside it", Without: needsPeers, Begin: twin},
		{Name: "reuse", About: "a node is killed, and a node of another cluster has its address", Without: needsPeers, Begin: reuse},
	}
}

func needsPeers(c *lab.Cluster) error {
	if len(c.Nodes) < 2 {
		return errors.New("there is no peer that could mistake a node for another")
	}
	return nil
}

// met waits until all nodes see each other: who was there first has the name.
func (s *Scene) met(ctx context.Context) error {
	return s.Await(ctx, s.Nodes, metWithin, "see all others", func(n *lab.Node) (bool, error) {
		alive, err := n.Alive(ctx)
		return alive == len(s.Nodes), err
	})
}

func namesake(ctx context.Context, s *Scene) (Fault, error) {
	n := s.one()
	g, err := s.Namesake(n)
	if err != nil {
		return Fault{}, err
	}
	return s.doubled(ctx, n, g, "an empty disk", nil)
}

// twin copies the disk of a node that is killed and started again. The copy serves clients before it reaches the cluster, if the
// network can be cut: what it has taken by then, nobody else has.
func twin(ctx context.Context, s *Scene) (Fault, error) {
	n := s.one()
	if err := s.Await(ctx, []*lab.Node{n}, knowsWithin, "take a write", func(n *lab.Node) (bool, error) {
		err := put(ctx, n, "first") // who is alone takes no writes to a keyspace that it does not know
		return err == nil, err
	}); err != nil {
		return Fault{}, err
	}
	g, err := s.Namesake(n)
	if err != nil {
		return Fault{}, err
	}
	if err := n.Kill(); err != nil { // a copy is one of a moment
		return Fault{}, err
	}
	c, err := damage.Replace(g.Data(), n.Data())
	if err = errors.Join(err, s.Start(n)); err != nil {
		return Fault{}, err
	}
	var cut *cuts.Cut
	if !s.Plain() {
		if cut, err = cuts.Inflict(s.Switch, cuts.Fault{Name: "twin", Pairs: cuts.BothWays([]string{g.Name}, lab.Names(s.Nodes))}); err != nil {
			return Fault{}, err
		}
	}
	return s.doubled(ctx, n, g, "a copy of its disk, "+c.String(), cut)
}

// doubled starts g, which has the name of n, and writes to it until it has ended. Unless cut is nil, g works alone for a while first.
func (s *Scene) doubled(ctx context.Context, n, g *lab.Node, disk string, cut *cuts.Cut) (f Fault, err error) {
	defer func() {
		if err != nil {
			err = errors.Join(err, s.Dismiss(g))
		}
	}()
	voters, err := s.voters(ctx)
	if err = errors.Join(err, s.met(ctx)); err != nil {
		return Fault{}, err
	}
	if err := s.Start(g); err != nil {
		return Fault{}, err
	}
	pid := g.Pid()
	var alone []string
	if cut != nil {
		alone, _ = offer(ctx, g, aloneWrites, aloneFor)
		if err := cut.Heal(); err != nil {
			return Fault{}, err
		}
	}
	began := time.Now()
	taken, ended := offer(ctx, g, math.MaxInt, endsWithin)
	taken = append(taken, alone...)
	how, broken := fmt.Sprintf("ended by itself after %v", time.Since(began).Round(time.Millisecond)), error(nil)
	if !ended {
		how = fmt.Sprintf("lived on for %v", endsWithin)
		broken = fmt.Errorf("two live agents have the name %s", n.Name)
	}
	return Fault{
		What: fmt.Sprintf("another %s beside it, with %s", n.Name, disk),
		Proof: func(context.Context) (string, error) {
			came := "started"
			switch {
			case g.Printed("node started"):
			case g.Printed("a node of this name is running"), // a secured cluster gives it no certificate
				g.Printed("node name taken"): // with a slow disk, it finds the conflict before its start is complete
				came = "was refused"
			default:
				return "", fmt.Errorf("pid %d did not start as a node:\n%s", pid, process.Tail(g.Log()))
			}
			return fmt.Sprintf("pid %d %s as %s, took %d writes, and %s", pid, came, n.Name, len(taken), how), nil
		},
		End: func(ctx context.Context) error {
			end, err := s.Revive(ctx, n)
			if end != "" {
				broken = errors.Join(broken, fmt.Errorf("%s, which was there first, ended: %s", n.Name, end))
			}
			return errors.Join(err, s.Dismiss(g))
		},
		Kept: func(ctx context.Context) error {
			now, err := s.voters(ctx)
			if err == nil && !slices.Equal(now, voters) {
				err = fmt.Errorf("the voters were %v, and are %v", voters, now)
			}
			return errors.Join(broken, err, s.have(ctx, taken))
		},
	}, nil
}

// put writes a key that is offered, and waits for the disk.
func put(ctx context.Context, n *lab.Node, key string) error {
	return n.Do(ctx, "PUT", "/v1/kv/"+offered+"/"+key+"?durable=true", key, nil)
}

// offer writes to g until it has ended or taken enough, at most for so long, and returns the keys that it took.
func offer(ctx context.Context, g *lab.Node, enough int, within time.Duration) (taken []string, ended bool) {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	for i := 0; ctx.Err() == nil && len(taken) < enough; i++ {
		key := fmt.Sprintf("%s-%v-%d", g.Name, within, i)
		if put(ctx, g, key) == nil {
			taken = append(taken, key)
		}
		pause, done := context.WithTimeout(ctx, offerEvery)
		err := g.AwaitEnd(pause)
		done()
		if err == nil {
			return taken, true
		}
	}
	return taken, false
}

// have waits until every node has the keys that were offered and taken.
func (s *Scene) have(ctx context.Context, keys []string) error {
	return s.Await(ctx, s.Nodes, knowsWithin, "have what the other one took", func(n *lab.Node) (bool, error) {
		var missing []string
		for _, key := range keys {
			if err := n.Do(ctx, "GET", "/v1/kv/"+offered+"/"+key, "", nil); err != nil {
				missing = append(missing, key)
			}
		}
		if len(missing) > 0 {
			return false, fmt.Errorf("%d of %d writes are missing, the first is %s", len(missing), len(keys), missing[0])
		}
		return true, nil
	})
}

// voters are the replicas of the strong keyspace, by server and disk; none where there is no such keyspace.
func (s *Scene) voters(ctx context.Context) (all []string, err error) {
	if s.Keyspace == "" {
		return nil, nil
	}
	_, info, err := s.AwaitLeader(ctx, s.Keyspace, electedWithin)
	for _, v := range info.Voters {
		all = append(all, fmt.Sprintf("%s %s %s", v.Server, v.Replica, v.Role))
	}
	slices.Sort(all)
	return all, err
}

// reuse gives the address of a dead node to one of another cluster, which has the same word for --cluster. Peers go on to look for
// the dead one there.
func reuse(ctx context.Context, s *Scene) (f Fault, err error) {
	n := s.one()
	var strangers []*lab.Node
	end := func() error {
		var errs []error
		for _, g := range strangers {
			errs = append(errs, s.Dismiss(g))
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
	seed, err := s.Stranger("stranger1", nil, nil)
	if err != nil {
		return Fault{}, err
	}
	strangers = append(strangers, seed)
	g, err := s.Stranger("stranger2", seed, n)
	if err != nil {
		return Fault{}, err
	}
	strangers = append(strangers, g)
	if err := errors.Join(s.Start(seed), s.Start(g)); err != nil {
		return Fault{}, err
	}
	if err := s.Await(ctx, strangers, metWithin, "see the other stranger", func(at *lab.Node) (bool, error) {
		status, err := at.Members(ctx)
		return status["stranger1"] == "alive" && status["stranger2"] == "alive", err
	}); err != nil {
		return Fault{}, err
	}
	var mixed error
	return Fault{
		What: fmt.Sprintf("%s killed, and a node of another cluster at its address", n.Name),
		Proof: func(context.Context) (string, error) {
			return fmt.Sprintf("pid %d at %s has met its own seed", g.Pid(), g.Mesh), nil
		},
		End: func(ctx context.Context) error {
			mixed = errors.Join(apartFrom(ctx, s.Others(n), "stranger"), apartFrom(ctx, strangers, "n"))
			return end()
		},
		Kept: func(context.Context) error { return mixed },
	}, nil
}

// apartFrom says which of nodes has a member whose name begins so.
func apartFrom(ctx context.Context, nodes []*lab.Node, others string) error {
	for _, n := range nodes {
		status, err := n.Members(ctx)
		if err != nil {
			return err
		}
		for name := range status {
			if strings.HasPrefix(name, others) {
				return fmt.Errorf("two clusters are one: %s at %s has the member %s", n.Name, n.Mesh, name)
			}
		}
	}
	return nil
}
