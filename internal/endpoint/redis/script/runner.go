package script

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/redis/lua"
	"github.com/meshkv/meshkv/internal/endpoint/redis/rediscmd"
	"github.com/meshkv/meshkv/internal/model/program"
	"github.com/meshkv/meshkv/internal/model/scriptcache"
)

// A script first runs with quickLimits, which bound how long it can delay the other scripts
// in its batch. If it exceeds them, it starts again by itself, with fullLimits. Neither
// variable is ever modified.
var (
	quickLimits = lua.Limits{Steps: 200_000, Time: 100 * time.Millisecond, Memory: 2 << 20}
	fullLimits  = lua.Limits{Steps: 20_000_000, Time: 2 * time.Second, Memory: 64 << 20}
)

const (
	// maxLongScripts is the number of scripts that may run with fullLimits at once. It
	// bounds the CPU time and the memory that runaway scripts take from the agent.
	maxLongScripts = 2
	// maxQuickWait bounds how long a script with quickLimits may take if the time spent in
	// commands is included.
	maxQuickWait = time.Second
	// maxBatch is the number of jobs in one transaction.
	maxBatch = 128
)

// A Client is the node's API, restricted to the permissions of one client. *api.Server
// implements it.
type Client interface {
	client.StrongCaller
	Authorize(context.Context, *client.Call) error
	Allows(context.Context, *client.Call) bool
	Identity() string
}

// A Request is a list of commands that execute atomically on a strong keyspace: one script,
// or the commands between MULTI and EXEC.
type Request struct {
	Client   Client
	Keyspace string
	Commands []Command
	Watched  []program.Guard
	Lenient  bool // a refusal is an ordinary error, which a script can catch
}

// A Command is a call of a script or, if Script is nil, the Redis command in Args.
type Command struct {
	Script     *lua.Script
	Keys, Args [][]byte
	ReadOnly   bool // the script may not write
}

// A Runner executes and caches the scripts of one agent. It is safe for concurrent use.
type Runner struct {
	cache     scriptcache.Cache[*lua.Script]
	sequences sequencePool
	slots     chan struct{} // semaphore for scripts that run with quickLimits, and for the compiler
	long      chan struct{} // semaphore for scripts that run with fullLimits
	queued    atomic.Int32  // scripts that wait for long
	seed      maphash.Seed

	conflicts, stopped atomic.Uint64

	mu    sync.Mutex // protects lanes and their queues
	lanes map[laneID]*lane
}

// A laneID identifies the jobs that can share a transaction.
type laneID struct {
	keyspace, identity string
	keys               uint64 // hash of the declared keys; a collision only merges two lanes
}

// A lane runs jobs one batch at a time. It exists while it has jobs. It has no goroutine:
// the caller of the first job in the queue runs the next batch.
type lane struct {
	queue     []*job // at most one job per client connection
	contended bool   // an earlier batch conflicted; owned by the goroutine that runs a batch
}

// NewRunner returns a Runner with an empty cache.
func NewRunner() *Runner {
	return &Runner{
		slots: make(chan struct{}, quickSlots()), long: make(chan struct{}, maxLongScripts),
		seed: maphash.MakeSeed(), lanes: make(map[laneID]*lane),
	}
}

// Conflicts returns how often a transaction has been repeated because its keys changed.
func (r *Runner) Conflicts() uint64 { return r.conflicts.Load() }

// Stopped returns how many scripts have been stopped because they exceeded their limits.
func (r *Runner) Stopped() uint64 { return r.stopped.Load() }

// Run executes q, and returns one reply per command. The context must have a deadline.
//
// An error is ErrWatchedKeyChanged or matches an error of package client. Unless it matches
// client.ErrUnknownOutcome, the request has changed nothing.
func (r *Runner) Run(ctx context.Context, q Request) ([]rediscmd.Value, error) {
	j, err := newJob(ctx, q)
	switch {
	case err != nil:
		return nil, err
	case len(j.declared) > 0 && len(q.Commands) == 1 && len(q.Watched) == 0:
		r.runInLane(j)
	default:
		r.transact(ctx, []*job{j}, quickLimits, false)
	}
	if errors.Is(j.err, lua.ErrLimit) {
		r.runLong(ctx, j)
	}
	return j.replies, j.err
}

func (r *Runner) runLong(ctx context.Context, j *job) {
	r.queued.Add(1)
	select {
	case r.long <- struct{}{}:
		r.queued.Add(-1)
		defer func() { <-r.long }()
		r.transact(ctx, []*job{j}, fullLimits, false)
		r.stopped.Add(j.stopped)
	case <-ctx.Done():
		r.queued.Add(-1)
		j.err = fmt.Errorf("%w: the script has changed nothing, because it timed out waiting for other long scripts", client.ErrOverloaded)
	}
}

// runInLane queues j, and returns when its batch has run. The wait is bounded by the
// latest deadline in that batch.
func (r *Runner) runInLane(j *job) {
	id := laneID{keyspace: j.Keyspace, identity: j.Client.Identity()}
	for _, sp := range j.declared {
		id.keys += maphash.String(r.seed, sp.key)
	}
	r.mu.Lock()
	l := r.lanes[id]
	if l == nil {
		l = &lane{}
		r.lanes[id] = l
		close(j.lead)
	}
	l.queue = append(l.queue, j)
	r.mu.Unlock()

	select {
	case <-j.done:
		return
	case <-j.lead:
	}
	r.mu.Lock()
	size := min(len(l.queue), maxBatch)
	batch := l.queue[:size:size]
	l.queue = l.queue[size:]
	r.mu.Unlock()

	ctx, cancel := batchContext(batch)
	l.contended = r.transact(ctx, batch, quickLimits, l.contended)
	cancel()

	r.mu.Lock()
	defer r.mu.Unlock()
	for _, j := range batch {
		close(j.done)
	}
	if len(l.queue) == 0 {
		delete(r.lanes, id)
	} else {
		close(l.queue[0].lead)
	}
}

// batchContext returns a context that is done when the contexts of all jobs are, so that
// one client's timeout or disconnection does not fail the others.
func batchContext(batch []*job) (context.Context, context.CancelFunc) {
	if len(batch) == 1 {
		return batch[0].ctx, func() {}
	}
	var latest time.Time
	for _, j := range batch {
		if deadline, _ := j.ctx.Deadline(); deadline.After(latest) {
			latest = deadline
		}
	}
	ctx, cancel := context.WithDeadline(context.WithoutCancel(batch[0].ctx), latest)
	go func() {
		for _, j := range batch {
			select {
			case <-j.ctx.Done():
			case <-ctx.Done():
				return
			}
		}
		if time.Now().Before(latest) { // otherwise ctx reports its own deadline
			cancel()
		}
	}()
	return ctx, cancel
}

// quickSlots returns the number of scripts with quickLimits that may use the CPU at once.
// Without this bound, thousands of busy scripts would delay gossip and Raft's heartbeats.
func quickSlots() int { return max(runtime.GOMAXPROCS(0), 2) }
