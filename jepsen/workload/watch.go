//go:build linux

package workload

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/jepsen/history"
)

const (
	watchPrefix = "watch/"
	// watchKeys is the number of keys that each client writes at a time.
	watchKeys = 5
	// batchTime is the longest time for which events are batched into one history
	// operation.
	batchTime = 100 * time.Millisecond
	// catchUpTimeout bounds the time that a watch may take, after the run, to deliver
	// the final state.
	catchUpTimeout = 20 * time.Second
)

// watch returns a workload that checks watches of an eventual keyspace. One watcher
// starts at each node, and occasionally resumes at another.
func watch() Workload {
	var watchers []*eventualWatcher
	var following sync.WaitGroup
	return Workload{
		Name:  "watch",
		About: "a watch delivers each key's changes in order, resumes from its cursor at any node, and converges to the final state",
		Run: func(ctx context.Context, s *Site) error {
			for i, n := range s.Nodes {
				w := &eventualWatcher{Site: s, id: i, at: n, rng: s.Rand(1000 + i), view: newWatchView()}
				watchers = append(watchers, w)
				following.Go(func() { w.run(ctx) })
			}
			writers := make([]watchWriter, s.Clients*len(s.Nodes))
			s.EachClient(ctx, func(ctx context.Context, id int, at Node, rng *rand.Rand) {
				writers[id].write(ctx, s, id, at, rng)
			})
			return nil
		},
		Finish: func(ctx context.Context, s *Site) error {
			following.Wait()
			for _, w := range watchers {
				if !slices.Contains(s.Nodes, w.at) { // the node has left the cluster
					w.at = s.Nodes[0]
				}
				following.Go(func() { w.finish(ctx) })
			}
			following.Wait()
			return nil
		},
		Check: checkWatch,
	}
}

// A watchWriter writes increasing numbers. Each write causally follows the previous
// write of its key, so no node should see a key decrease.
type watchWriter struct {
	generation, n int
	seen          [watchKeys]client.Token
}

func (w *watchWriter) write(ctx context.Context, s *Site, id int, at Node, rng *rand.Rand) {
	w.n++
	k := rng.IntN(watchKeys)
	o := history.Op{Client: id, Name: putOp, Key: fmt.Sprintf("%d.%d.%d", id, w.generation, k)}
	if rng.IntN(5) == 0 {
		o.Name = deleteOp
	}
	outcome := s.RecordWrite(ctx, o, at, w.n, func(ks client.Keyspace) (any, error) {
		if o.Name == deleteOp {
			_, err := ks.Delete(ctx, watchPrefix+o.Key, &client.DeleteOptions{Durable: true, Acks: s.Acks, After: w.seen[k]})
			return nil, err
		}
		options := s.durablePut()
		options.After = w.seen[k]
		version, err := ks.Put(ctx, watchPrefix+o.Key, []byte(strconv.Itoa(w.n)), options)
		if err == nil {
			w.seen[k] = version.Token()
		}
		return nil, err
	})
	if outcome == history.Unknown { // switch keys, because this write may be applied late and replace a later one
		*w = watchWriter{generation: w.generation + 1}
	}
}

// An eventualWatcher watches the keys at one node after another, resuming from its last
// cursor. It is not safe for concurrent use.
type eventualWatcher struct {
	*Site
	id         int
	at         Node
	rng        *rand.Rand
	cursor     client.Cursor
	view       *watchView
	batch      []event
	from       stream // source of the events in batch
	batchStart time.Time
}

// run watches until ctx is done, reopening the watch every few seconds.
func (w *eventualWatcher) run(ctx context.Context) {
	for ctx.Err() == nil {
		some, cancel := context.WithTimeout(ctx, time.Second+time.Duration(w.rng.Int64N(int64(5*time.Second))))
		w.follow(some, func() bool { return false })
		cancel()
		w.Pause(ctx, w.rng)
		if w.rng.IntN(2) == 0 {
			w.at = w.Nodes[w.rng.IntN(len(w.Nodes))]
		}
	}
}

// follow watches at the current node until ctx is done, the watch fails, or the watch
// is idle and done returns true.
func (w *eventualWatcher) follow(ctx context.Context, done func() bool) {
	open, cancel := context.WithTimeout(context.WithoutCancel(ctx), opTimeout)
	defer cancel()
	ks, err := w.At(open, w.at)
	if err != nil {
		return
	}
	events, err := ks.Watch(open, watchPrefix, &client.WatchOptions{From: w.cursor})
	if err != nil {
		return
	}
	defer events.Close()
	defer w.flush()
	w.from = stream{Watcher: w.id, Watch: w.from.Watch + 1, Pid: w.at.Pid()}
	w.add(event{Type: openEvent, Fresh: w.cursor == ""})
	for ctx.Err() == nil {
		one, cancel := context.WithTimeout(ctx, batchTime)
		ev, err := events.Next(one)
		quiet := one.Err() != nil
		cancel()
		if err == nil {
			if pid := w.at.Pid(); pid != w.from.Pid { // the node restarted, and may have lost unsynced replicated writes
				w.flush()
				w.from.Pid = pid
			}
			n, _ := strconv.Atoi(string(ev.Entry.Value))
			w.add(event{Type: ev.Type, Key: strings.TrimPrefix(ev.Entry.Key, watchPrefix), N: n})
			if ev.Cursor != "" {
				w.cursor = ev.Cursor
			}
			continue
		}
		w.flush()
		if !quiet || done() {
			return
		}
	}
}

// add applies an event to the watcher's view and appends it to the batch.
func (w *eventualWatcher) add(e event) {
	if w.view.apply(e); len(w.batch) == 0 {
		w.batchStart = time.Now()
	}
	if w.batch = append(w.batch, e); time.Since(w.batchStart) > batchTime {
		w.flush()
	}
}

// flush records the batch in the history.
func (w *eventualWatcher) flush() {
	if len(w.batch) > 0 {
		w.History.Do(history.Op{Client: w.id, Node: w.at.String(), Name: eventsOp}, w.from, func() (any, history.Outcome, error) { return w.batch, history.OK, nil })
	}
	w.batch = nil
}

// finish watches until the events add up to the node's state or catchUpTimeout expires,
// and then records that state.
func (w *eventualWatcher) finish(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	state := make(map[string]int)
	var err error
	caughtUp := false
	for ctx.Err() == nil && !caughtUp {
		w.follow(ctx, func() bool {
			state, err = w.state(ctx)
			caughtUp = err == nil && maps.Equal(state, w.view.current)
			return caughtUp
		})
	}
	if !caughtUp { // the timeout may have interrupted the last read
		readCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), opTimeout)
		defer cancel()
		state, err = w.state(readCtx)
	}
	w.History.Do(history.Op{Client: w.id, Node: w.at.String(), Name: stateOp}, w.from, func() (any, history.Outcome, error) {
		if err != nil {
			return nil, history.Failed, err
		}
		return state, history.OK, nil
	})
}

// state lists the keys at the watcher's current node.
func (w *eventualWatcher) state(ctx context.Context) (map[string]int, error) {
	ks, err := w.At(ctx, w.at)
	if err != nil {
		return nil, err
	}
	state := make(map[string]int)
	for e, err := range ks.List(ctx, watchPrefix, nil) {
		if err != nil {
			return nil, err
		}
		n, err := strconv.Atoi(string(e.Value))
		if err != nil {
			return nil, err
		}
		state[strings.TrimPrefix(e.Key, watchPrefix)] = n
	}
	return state, nil
}
