//go:build linux

package workload

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
)

const (
	watched            = "w/"
	watchedKeys        = 20
	lastWatched        = watched + "end"
	watchers           = 3
	watchStay          = time.Second      // average time that a watcher stays at one node
	watchFinishTimeout = 20 * time.Second // bounds the time until the watchers receive the last change
	// maxWatched limits the transactions of all clients in a run. A keyspace retains
	// only 4 MiB of changes, and a watcher that falls further behind legitimately
	// misses some.
	maxWatched = 8000
)

// strongWatch returns a workload that checks watches of a strong keyspace. A watcher
// must receive every change exactly once, in order and in whole transactions, even when
// it resumes at another node.
func strongWatch() Workload {
	var all []*Watcher
	return Workload{
		Name:   "strong-watch",
		About:  "watches deliver every change once, in order and in whole transactions, and resume at other nodes",
		Strong: true,
		Run: func(ctx context.Context, s *Site) error {
			var wg sync.WaitGroup
			defer wg.Wait()
			for i := range watchers {
				w := &Watcher{Site: s, ID: s.Clients*len(s.Nodes) + i, Prefix: watched, Last: lastWatched, Stay: watchStay}
				all = append(all, w)
				wg.Go(func() { w.Follow(ctx) })
			}
			written := make([]int, s.Clients*len(s.Nodes)) // number of transactions per client
			s.EachClient(ctx, func(ctx context.Context, id int, at Node, rng *rand.Rand) {
				if written[id] == maxWatched/len(written) {
					wait.Sleep(ctx, time.Second)
					return
				}
				written[id]++
				w, value := check.Changes{}, fmt.Sprintf("%d.%d", id, written[id])
				for i, k := range rng.Perm(watchedKeys)[:1+rng.IntN(4)] {
					key := fmt.Sprintf("%s%d", watched, k)
					if w[key] = value; i > 0 && rng.IntN(3) == 0 {
						w[key] = "" // an empty value deletes the key
					}
				}
				s.Write(ctx, id, at, w)
			})
			return nil
		},
		Finish: func(ctx context.Context, s *Site) error {
			ctx, cancel := context.WithTimeout(ctx, watchFinishTimeout)
			defer cancel()
			if s.Write(ctx, -1, s.Nodes[0], check.Changes{lastWatched: "end"}) != history.OK {
				return errors.New("the final write failed although all faults are healed")
			}
			var wg sync.WaitGroup
			for _, w := range all {
				wg.Go(func() { w.Follow(ctx) })
			}
			wg.Wait()
			s.compactWatched(ctx)
			return nil
		},
		Check: check.Watches,
	}
}

// Write applies changes to the strong keyspace in one transaction, and records those
// that took effect. An empty value deletes its key.
func (s *Site) Write(ctx context.Context, id int, at Node, w check.Changes) history.Outcome {
	return s.recordStrong(ctx, id, at, check.Write, "", w, func(ks client.Strong) (any, error) {
		txn, keys := &client.Txn{}, []string{}
		for key, value := range w {
			op := client.TxnOp{Delete: &client.TxnDelete{Key: key}}
			if value != "" {
				op = client.TxnOp{Put: &client.TxnPut{Key: key, Value: []byte(value)}}
			}
			txn.Then, keys = append(txn.Then, op), append(keys, key)
		}
		r, err := ks.Txn(ctx, txn)
		if err != nil {
			return nil, err
		}
		done := check.Revision{Number: r.Revision, Changes: check.Changes{}}
		for i, key := range keys {
			if w[key] != "" || r.Results[i].Deleted > 0 {
				done.Changes[key] = w[key]
			}
		}
		return done, nil
	})
}

// compactWatched compacts the keyspace's history, and then opens a watch from before
// the compaction at every node. Each node must reject it instead of delivering an
// incomplete history.
func (s *Site) compactWatched(ctx context.Context) {
	server := s.server(ctx)
	compacted := s.recordStrong(ctx, -1, server, check.Compact, "", nil, func(client.Strong) (any, error) {
		c, err := server.Client(ctx)
		if err != nil {
			return nil, err
		}
		status, err := c.StrongCall(ctx, s.Keyspace, &client.StrongCall{Kind: client.CallStatus})
		if err == nil {
			_, err = c.StrongCall(ctx, s.Keyspace, &client.StrongCall{Kind: client.CallCompact, Revision: status.Revision})
		}
		return nil, err
	})
	if compacted != history.OK {
		return
	}
	for _, n := range s.Nodes {
		s.recordStrong(ctx, -1, n, check.OldCursor, "", nil, func(ks client.Strong) (any, error) {
			if _, err := ks.Get(ctx, lastWatched, nil); err != nil { // a linearizable read ensures that the node has applied the compaction
				return nil, noEffect{err}
			}
			w, err := ks.Watch(ctx, watched, &client.WatchOptions{From: "2", Exact: true})
			if err == nil {
				_, err = w.Next(ctx)
				w.Close()
			}
			if err != nil && !errors.Is(err, client.ErrCompacted) {
				return nil, noEffect{err}
			}
			return err != nil, nil
		})
	}
}

// server returns a server, which a secured cluster requires for administrative calls. If none answers,
// it returns the first node.
func (s *Site) server(ctx context.Context) Node {
	for _, n := range s.Nodes {
		c, err := n.Client(ctx)
		if err != nil {
			continue
		}
		members, _ := c.Members(ctx) // empty if the node is down
		if slices.ContainsFunc(members, func(m client.Member) bool { return m.Self && slices.Contains(m.Roles, "server") }) {
			return n
		}
	}
	return s.Nodes[0]
}

// A Watcher watches a prefix of the strong keyspace and records the events that it
// receives. It moves between nodes, resuming from its cursor.
type Watcher struct {
	*Site
	ID     int
	Prefix string
	Last   string        // the watcher stops after a change of this key
	Stay   time.Duration // average time at one node; 0 means until the watch fails

	cursor client.Cursor
	done   bool // Last has changed, or the watch cannot be resumed
}

// Follow watches until Last changes or ctx is done. In the latter case, it can be
// called again to continue.
func (w *Watcher) Follow(ctx context.Context) {
	if w.cursor == "" {
		w.cursor = "1" // the first revision
	}
	rng := w.Rand(w.ID)
	for ctx.Err() == nil && !w.done {
		stay, cancel := context.WithCancel(ctx)
		if w.Stay > 0 {
			cancel()
			stay, cancel = context.WithTimeout(ctx, w.Stay/4+time.Duration(rng.Int64N(int64(3*w.Stay/2))))
		}
		w.watchAt(stay, w.Nodes[rng.IntN(len(w.Nodes))])
		cancel()
		wait.Sleep(ctx, 20*time.Millisecond)
	}
}

// watchAt watches at one node until ctx is done or the watch fails.
func (w *Watcher) watchAt(ctx context.Context, at Node) {
	ks, err := w.Strong(ctx, at)
	if err != nil {
		return
	}
	watch, err := ks.Watch(ctx, w.Prefix, &client.WatchOptions{From: w.cursor, Exact: true})
	if err != nil {
		w.recordIfBroken(at, err)
		return
	}
	defer watch.Close()
	var group []client.Event // events of an incomplete transaction, which a resumed watch delivers again in full
	for !w.done {
		ev, err := watch.Next(ctx)
		if err != nil {
			w.recordIfBroken(at, err)
			return
		}
		switch ev.Type {
		case client.EventSynced:
			w.cursor = ev.Cursor
		case client.EventResync:
			w.recordIfBroken(at, errResync)
		case client.EventPut, client.EventDelete:
			if group = append(group, ev); !ev.More {
				w.recordRevision(at, group)
				group = nil
			}
		}
	}
}

var errResync = errors.New("unexpected resync event in an exact watch")

// recordIfBroken records a compaction error or a resync, and stops the watcher. Neither
// may happen, because nothing is compacted while watchers run.
func (w *Watcher) recordIfBroken(at Node, err error) {
	if !errors.Is(err, client.ErrCompacted) && !errors.Is(err, errResync) {
		return // the node is down or has ended the watch, so try another
	}
	w.done = true
	w.History.Do(history.Op{Client: w.ID, Node: at.String(), Name: check.Broken, Key: w.Prefix}, nil, func() (any, history.Outcome, error) { return nil, history.Failed, err })
}

// recordRevision records the events of one revision.
func (w *Watcher) recordRevision(at Node, group []client.Event) {
	w.History.Do(history.Op{Client: w.ID, Node: at.String(), Name: check.Shown, Key: w.Prefix}, nil, func() (any, history.Outcome, error) {
		last := group[len(group)-1]
		number, err := strconv.ParseUint(string(last.Cursor), 10, 64)
		if err != nil {
			return nil, history.Unknown, fmt.Errorf("the event's cursor is not a revision: %w", err)
		}
		r := check.Revision{Number: number, Changes: check.Changes{}}
		for _, e := range group {
			r.Changes[e.Entry.Key] = string(e.Entry.Value)
			if e.Type == client.EventDelete {
				r.Changes[e.Entry.Key] = ""
			} else if e.Entry.Version.Seq != number {
				return nil, history.Unknown, fmt.Errorf("version %d in revision %d", e.Entry.Version.Seq, number)
			}
			w.done = w.done || e.Entry.Key == w.Last
		}
		if len(r.Changes) != len(group) {
			return nil, history.Unknown, fmt.Errorf("revision %d changes a key twice", number)
		}
		w.cursor = last.Cursor
		return r, history.OK, nil
	})
}
