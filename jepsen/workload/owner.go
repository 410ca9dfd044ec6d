//go:build linux

package workload

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
)

const (
	ownerPrefix = "owner/"
	lookOp      = "look"
	// hideTimeout is how long a node may still return another node's ephemeral entries
	// after marking that node as failed.
	hideTimeout = time.Second
	// One in idleKeyEvery puts creates a key that stays idle until it is deleted
	// through a random node. Each client has up to idleKeys of them. They live so long
	// that the deleting node may be hiding them by then.
	idleKeys, idleKeyEvery = 8, 64
)

// ownedPutArgs are the arguments of a put of an ephemeral entry.
type ownedPutArgs struct {
	Value string `json:"value"`
	Pid   int    `json:"pid"` // process that served the put; 0 if unknown
}

// An ownerView is the result of a read: the status of each member as the node sees it,
// and the ephemeral entries that the node returns.
type ownerView struct {
	Pid     int               `json:"pid"`
	Status  map[string]string `json:"status"`
	Visible map[string]string `json:"shown"`
}

// owner returns a workload that checks ephemeral entries, which are bound to the
// process of the node that wrote them.
func owner() Workload {
	return Workload{
		Name:  "owner",
		About: "a node's ephemeral entries are hidden while it is failed, reappear when it returns, and vanish when it restarts; use it with away",
		Run: func(ctx context.Context, s *Site) error {
			puts := make([]int, s.Clients*len(s.Nodes))
			type entry struct {
				key  string
				seen client.Token
			}
			idle := make([][]entry, s.Clients*len(s.Nodes)) // each client's idle keys, oldest first
			s.EachClient(ctx, func(ctx context.Context, id int, at Node, rng *rand.Rand) {
				if rng.IntN(4) == 0 {
					s.readOwned(ctx, id, at)
					return
				}
				puts[id]++
				key, makeIdle := fmt.Sprintf("%s%s/%d.%d", ownerPrefix, at.String(), id, rng.IntN(4)), rng.IntN(idleKeyEvery) == 0
				if makeIdle && len(idle[id]) == idleKeys {
					e := idle[id][0]
					idle[id] = idle[id][1:]
					s.deleteEphemeral(ctx, id, s.Nodes[rng.IntN(len(s.Nodes))], e.key, e.seen)
				}
				if makeIdle {
					key = fmt.Sprintf("%s%s/%d.left.%d", ownerPrefix, at.String(), id, puts[id])
				}
				if seen, o := s.putEphemeral(ctx, id, at, key, puts[id]); makeIdle && o == history.OK {
					idle[id] = append(idle[id], entry{key, seen})
				}
			})
			return nil
		},
		Finish: func(ctx context.Context, s *Site) error {
			wait.Sleep(ctx, quietTime) // news of a process's exit spreads a moment after news of its successor
			s.EachNode(ctx, func(ctx context.Context, at Node) { s.readOwned(ctx, finalClient, at) })
			return nil
		},
		Check: checkOwner,
	}
}

// putEphemeral puts an ephemeral entry and returns a consistency token for the write.
func (s *Site) putEphemeral(ctx context.Context, id int, at Node, key string, value int) (seen client.Token, outcome history.Outcome) {
	in := &ownedPutArgs{Value: fmt.Sprint(value), Pid: at.Pid()}
	outcome = s.RecordWrite(ctx, history.Op{Client: id, Name: putOp, Key: key}, at, in, func(ks client.Keyspace) (any, error) {
		options := s.durablePut()
		options.Ephemeral = true
		version, err := ks.Put(ctx, key, []byte(in.Value), options)
		seen = version.Token()
		if at.Pid() != in.Pid {
			in.Pid = 0
		}
		return nil, err
	})
	return seen, outcome
}

// deleteEphemeral deletes an ephemeral entry at a node that has it but may be hiding
// it. The entry must not reappear when its owner returns.
func (s *Site) deleteEphemeral(ctx context.Context, id int, at Node, key string, seen client.Token) {
	ctx, cancel := context.WithTimeout(ctx, roamTimeout)
	defer cancel()
	s.RecordWrite(ctx, history.Op{Client: id, Name: deleteOp, Key: key}, at, ownedPutArgs{}, func(ks client.Keyspace) (any, error) {
		_, err := ks.Delete(ctx, key, &client.DeleteOptions{Durable: true, Acks: s.Acks, After: seen})
		return nil, err
	})
}

func (s *Site) readOwned(ctx context.Context, id int, at Node) {
	s.RecordRead(ctx, history.Op{Client: id, Name: lookOp}, at, nil, func(ks client.Keyspace) (any, error) {
		status, err := membersAt(ctx, at)
		if err != nil {
			return nil, err
		}
		out := ownerView{Pid: at.Pid(), Status: status, Visible: make(map[string]string)}
		for e, err := range ks.List(ctx, ownerPrefix, nil) {
			if err != nil {
				return nil, err
			}
			out.Visible[strings.TrimPrefix(e.Key, ownerPrefix)] = string(e.Value)
		}
		return out, nil
	})
}

// checkOwner checks reads during the run against the member status that the same node
// reported, and the final reads against the processes that are running at the end.
func checkOwner(ops []history.Op) (v check.Verdict) {
	type write struct {
		*history.Op
		ownedPutArgs
	}
	writes := make(map[string][]write) // by key; each key has one writer, so these are in order
	type watcher struct {
		client int
		node   string
	}
	reads := make(map[watcher][]*history.Op)
	views := make(map[*history.Op]ownerView)
	for i := range ops {
		o := &ops[i]
		switch o.Name {
		case putOp, deleteOp:
			w := write{Op: o}
			if err := o.Decode(&w.ownedPutArgs, nil); err != nil {
				v.Inconclusive("%v", err)
				return v
			}
			key := strings.TrimPrefix(o.Key, ownerPrefix)
			writes[key] = append(writes[key], w)
		case lookOp:
			if o.Outcome != history.OK {
				if o.Client == finalClient {
					v.Inconclusive("final read at %s failed: %s", o.Node, o.Error)
				}
				continue
			}
			var l ownerView
			if err := o.Decode(nil, &l); err != nil {
				v.Inconclusive("%v", err)
				return v
			}
			views[o] = l
			w := watcher{o.Client, o.Node}
			reads[w] = append(reads[w], o)
		}
	}
	hidden := 0
	for w, list := range reads {
		if w.client == finalClient {
			continue
		}
		since := make(map[string]time.Duration) // start of each member's current failed period
		for i, o := range list {
			l := views[o]
			for name, status := range l.Status {
				first, failed := since[name]
				switch {
				case status != "failed":
					delete(since, name)
				case !failed:
					since[name] = o.End
				case o.Begin-first > hideTimeout && i+1 < len(list) && views[list[i+1]].Status[name] == "failed":
					hidden++
					for key := range l.Visible {
						if strings.HasPrefix(key, name+"/") {
							v.AddAnomaly("shown", []int{o.Index}, "%s returned %s, although it marked %s as failed %v earlier", o.Node, key, name, o.Begin-first)
						}
					}
				}
			}
		}
	}
	running := make(map[string]int)
	var finalReads []*history.Op
	for w, list := range reads {
		if w.client == finalClient {
			finalReads = append(finalReads, list...)
			running[w.node] = views[list[0]].Pid
		}
	}
	if len(finalReads) == 0 || len(writes) == 0 {
		v.Inconclusive("too few operations: %d keys written, %d final reads", len(writes), len(finalReads))
		return v
	}
	there, gone := 0, 0
	for _, key := range slices.Sorted(maps.Keys(writes)) {
		node, _, _ := strings.Cut(key, "/")
		allowed := map[string]bool{} // acceptable final values; "" means absent
		var by []int
		known := false
		for _, p := range slices.Backward(writes[key]) {
			if p.Outcome == history.Failed {
				continue
			}
			by = append(by, p.Index)
			switch {
			case p.Name == deleteOp:
				allowed[""] = true
			case p.Pid == running[node]:
				allowed[p.Value] = true
			case p.Pid == 0: // the node restarted during the put, so either process may own the entry
				allowed[p.Value], allowed[""] = true, true
			default:
				allowed[""] = true
			}
			if known = p.Outcome == history.OK; known {
				break
			}
		}
		if !known {
			allowed[""] = true
		}
		if len(allowed) == 1 && allowed[""] {
			gone++
		} else {
			there++
		}
		for _, o := range finalReads {
			if value := views[o].Visible[key]; !allowed[value] {
				v.AddAnomaly("not as it was", append(slices.Clone(by), o.Index), "%s returned %q for %s, want one of %q", o.Node, value, key, slices.Sorted(maps.Keys(allowed)))
			}
		}
	}
	v.Note("%d keys of running processes, %d of exited ones; %d reads checked that a failed node's keys are hidden", there, gone, hidden)
	return v
}
