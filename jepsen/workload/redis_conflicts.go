//go:build linux

package workload

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
)

// A conflict is one of the conflict rules in docs/reference/guarantees.md. Its commands have the same
// result whether or not each node has received the earlier ones. K stands for the key.
type conflict struct {
	name     string
	setup    redisCommand     // sent to a first node
	commands [][]redisCommand // sent later, without a pause: the first list to that node, and the others to other nodes
	read     []redisCommand   // sent to every node at the end of the run
	want     string           // the replies to read, separated by spaces
	timed    bool             // the result depends on the nodes' clocks
}

// shortTTL is the TTL that the conflicts spell as 1500 milliseconds.
const shortTTL = 1500 * time.Millisecond

// conflicts is never modified.
var conflicts = []conflict{
	{"logout", "SET K user", [][]redisCommand{{"DEL K"}, {"EXPIRE K 999999"}, {"GETEX K EX 999999"}}, []redisCommand{"GET K"}, redisNil, false},
	{"overwrite", "SET K old", [][]redisCommand{{"SET K new"}, {"EXPIRE K 999999"}}, []redisCommand{"GET K"}, "new", true},
	{"remove", "SADD K a b", [][]redisCommand{{"SREM K a"}, {"EXPIRE K 999999"}}, []redisCommand{"SMEMBERS K"}, "b", true},
	{"two-sets", "INCR K", [][]redisCommand{{"SET K 5"}, {"SET K 7"}}, []redisCommand{"GET K"}, "7", true},
	{"stock", "SET K 1000", [][]redisCommand{{"DECRBY K 1"}, {"DECRBY K 10"}, {"DECRBY K 100"}}, []redisCommand{"GET K"}, "889", true},
	{"limiter", "INCR K", [][]redisCommand{{"INCRBY K 10", "EXPIRE K 999999"}, {"INCRBY K 100", "EXPIRE K 999999"}, {"INCRBY K 1000"}},
		[]redisCommand{"GET K", "EXPIRE K 999999 NX"}, "1111 0", true},
	{"expired-string", "SET K old", [][]redisCommand{{"SET K older"}, {"SET K new PX 1500"}}, []redisCommand{"GET K"}, redisNil, true},
	{"expired-hash", "HSET K f v", [][]redisCommand{{"PEXPIRE K 1500"}, {"HSET K g v"}}, []redisCommand{"EXISTS K"}, "0", true},
}

// The operations of the redis-conflicts workload. Their keys are "CONFLICT/CLIENT/TURN".
const (
	conflictSetup = "setup"
	conflictWrite = "conflict" // all commands of a conflict; it succeeds only if they all do
	conflictRead  = "read"
)

// conflictBacklog is how many keys a client sets up before it returns to the first, so
// that some keys replicate before a fault and meet their conflict during it.
const conflictBacklog = 16

// redisConflicts returns a workload that sends conflicting Redis commands to different
// nodes of an eventual keyspace, and checks the result against the conflict rules.
func redisConflicts() Workload {
	var mu sync.Mutex
	var written []string // the keys whose conflict succeeded; protected by mu
	return Workload{
		Name:  "redis-conflicts",
		About: "conflicting Redis commands at different nodes of an eventual keyspace end as the conflict rules say",
		Redis: true,
		Run: func(ctx context.Context, s *Site) error {
			clients := s.redisClients()
			defer clients.close()
			written = nil
			rules := slices.DeleteFunc(slices.Clone(conflicts), func(c conflict) bool { return c.timed && inLab(s.Nodes[0]).Clock != nil })
			n := s.Clients * len(s.Nodes)
			backlog, turns := make([][]string, n), make([]int, n)
			s.EachClient(ctx, func(ctx context.Context, id int, at Node, rng *rand.Rand) {
				turns[id]++
				c := rules[rng.IntN(len(rules))]
				key := fmt.Sprintf("%s/%d/%d", c.name, id, turns[id])
				if s.writeConflict(ctx, clients, history.Op{Client: id, Name: conflictSetup, Key: key}, []Node{at}, [][]redisCommand{{c.setup}}) {
					backlog[id] = append(backlog[id], key)
				}
				if len(backlog[id]) < min(turns[id]/2+1, conflictBacklog) {
					return
				}
				key, backlog[id] = backlog[id][0], backlog[id][1:]
				nodes := s.Others(at)
				rng.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
				if s.writeConflict(ctx, clients, history.Op{Client: id, Name: conflictWrite, Key: key}, append([]Node{at}, nodes...), conflictOf(key).commands) {
					mu.Lock()
					defer mu.Unlock()
					written = append(written, key)
				}
			})
			return nil
		},
		Finish: func(ctx context.Context, s *Site) error {
			wait.Sleep(ctx, shortTTL)
			clients := s.redisClients()
			defer clients.close()
			s.EachNode(ctx, func(ctx context.Context, at Node) {
				for _, key := range written {
					s.record(ctx, history.Op{Client: finalClient, Node: at.String(), Name: conflictRead, Key: key}, nil, func() (any, history.Outcome, error) {
						replies, err := clients.send(ctx, at, key, conflictOf(key).read)
						return replies, redisOutcome(err), err
					})
				}
			})
			return nil
		},
		Check: checkConflicts,
	}
}

// conflictOf returns the conflict that a key is for.
func conflictOf(key string) conflict {
	name, _, _ := strings.Cut(key, "/")
	for _, c := range conflicts {
		if c.name == name {
			return c
		}
	}
	return conflict{}
}

// send sends commands for key to a node, and returns the replies separated by spaces.
func (all redisClients) send(ctx context.Context, at Node, key string, commands []redisCommand) (string, error) {
	var replies []string
	for _, command := range commands {
		args := command.args()
		args[1] = key
		reply, err := redisText(all[at].Do(ctx, args...).Result())
		if err != nil {
			return "", err
		}
		replies = append(replies, reply)
	}
	return strings.Join(replies, " "), nil
}

// writeConflict sends each list of commands to the next of nodes, makes the writes
// survive the faults of the run, and records all that as the operation o. It reports
// whether it succeeded.
func (s *Site) writeConflict(ctx context.Context, clients redisClients, o history.Op, nodes []Node, commands [][]redisCommand) bool {
	o.Node = nodes[0].String()
	nodeOf := func(i int) Node { return nodes[i%len(nodes)] }
	write := func() error {
		marks := make([]uint64, len(commands))
		for i := range marks {
			marks[i], _ = nodeOf(i).State()
		}
		if o.Name == conflictWrite { // after losing its disk, the first node may lack the key
			if n, err := clients.send(ctx, nodes[0], o.Key, []redisCommand{"EXISTS K"}); n != "1" {
				return errors.Join(errors.New("the first node does not have the key"), err)
			}
		}
		start := time.Now()
		for i := range commands {
			if i > 0 {
				time.Sleep(time.Millisecond) // gives the next command a newer timestamp
			}
			if _, err := clients.send(ctx, nodeOf(i), o.Key, commands[i]); err != nil {
				return err
			}
		}
		if time.Since(start) > shortTTL-clockSlack {
			return errors.New("the key may have expired between the commands")
		}
		ahead := func(n Node) bool { return start.Before(inLab(n).TimestampsAheadUntil()) }
		if o.Name == conflictWrite && conflictOf(o.Key).timed && slices.ContainsFunc(s.Nodes, ahead) {
			return errors.New("after a restart, the timestamps of the commands may not be in the order of sending")
		}
		for i := range commands {
			// Redis commands have no write concern. A later write with one covers them,
			// unless the node has restarted in between.
			ks, err := s.At(ctx, nodeOf(i))
			if err == nil {
				_, err = s.update(ctx, ks, client.Change{Verb: client.VerbPut, Key: "barrier/" + nodeOf(i).String()})
			}
			if err != nil {
				return err
			}
			if mark, _ := nodeOf(i).State(); mark != marks[i] {
				return fmt.Errorf("%s was restarted or paused during the commands", nodeOf(i).String())
			}
		}
		return nil
	}
	return history.OK == s.record(ctx, o, commands, func() (any, history.Outcome, error) {
		if err := write(); err != nil {
			return nil, history.Unknown, err
		}
		return nil, history.OK, nil
	})
}

// checkConflicts compares the final reads of each conflict that succeeded with its rule.
func checkConflicts(ops []history.Op) (v check.Verdict) {
	written, decided := make(map[string]int), make(map[string]int)
	for i := range ops {
		o := &ops[i]
		c := conflictOf(o.Key)
		write, ok := written[o.Key]
		switch {
		case o.Name == conflictSetup:
			decided[c.name] += 0 // the run must decide this rule
		case o.Name == conflictWrite && o.Outcome == history.OK:
			written[o.Key] = o.Index
		case o.Name != conflictRead || !ok:
		case o.Outcome != history.OK:
			v.Inconclusive("the final read of %s at %s failed: %s", o.Key, o.Node, o.Error)
		default:
			var got string
			if err := o.Decode(nil, &got); err != nil {
				v.Inconclusive("%v", err)
				return v
			}
			if decided[c.name]++; got != c.want {
				v.AddAnomaly(c.name, []int{write, o.Index}, "%s: after %s and %q, %q at %s returned %q, want %q", o.Key, c.setup, c.commands, c.read, o.Node, got, c.want)
			}
		}
	}
	if len(decided) == 0 {
		v.Inconclusive("no key was written")
	}
	for _, name := range slices.Sorted(maps.Keys(decided)) {
		if decided[name] == 0 {
			v.Inconclusive("no conflict of the kind %s succeeded and was read", name)
		}
	}
	v.Note("%d conflicts", len(written))
	return v
}
