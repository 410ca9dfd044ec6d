//go:build linux

// Package workload defines what clients do while the nemesis injects faults. As in
// Jepsen, a [Workload] combines a generator of operations, final reads, and a checker.
//
// Clients run concurrently on a [Site] and record every operation in its history,
// including the final reads. Checkers read only the history, so a saved run can be
// checked again. An operation is "indeterminate" if its outcome is history.Unknown.
//
// Each workload is declared in its own file and listed by [All].
package workload

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
)

// A Workload is a set of clients together with the checker for their history.
type Workload struct {
	Name   string // name on the command line, such as "set"
	About  string // one-line description of the guarantee under test
	Strong bool   // the workload needs a strong keyspace
	Etcd   bool   // the clients use the etcd API
	Consul bool   // the clients use the Consul API
	Redis  bool   // the clients use the Redis protocol
	// Processes is set if the workload depends on the processes of the nodes.
	Processes bool
	// Run runs the clients until ctx is done. Operations in flight at that time are
	// allowed to complete. An error is a failure of the harness, not an anomaly.
	Run func(ctx context.Context, s *Site) error
	// Finish performs the final reads, after all faults are healed and the replicas
	// have had time to converge. It may be nil.
	Finish func(ctx context.Context, s *Site) error
	// Check is the workload's checker.
	Check func(ops []history.Op) check.Verdict
	// RequiredFault names a kind of fault without which Check cannot decide, or is empty. A suite adds it to every run.
	RequiredFault string
	// WarmUp is how long Run needs without faults for Check to decide, if a few operations are not enough.
	WarmUp time.Duration
}

// NeedsLab reports whether the workload runs only on the real processes of package lab.
func (w Workload) NeedsLab() bool { return w.Processes || w.Etcd || w.Consul || w.Redis }

// All returns every workload. Add new ones at the end, so that the seeds of fault plans keep
// their clusters and steps.
func All() []Workload {
	return append(eventual(),
		cas(), etcdRegisters(), consulRegisters(), consulLocks(), consulFailover(), redisStrong(), appends(), elections(), sessions(), bank(), strongSet(), strongWatch(), isolation(), replicas(), subnets(), locks(),
	)
}

// Find returns the workload with the given name.
func Find(name string) (w Workload, known bool) {
	for _, w := range All() {
		if w.Name == name {
			return w, true
		}
	}
	return Workload{}, false
}

// A Site is the environment of a workload: the cluster, the history, and the settings
// of the run.
type Site struct {
	Nodes    []Node // the nodes that have clients
	History  *history.Recorder
	Keyspace string
	Seed     uint64
	Clients  int           // number of clients per node
	Pace     time.Duration // average delay between a client's operations
	// Throttle, if not nil, replaces the delay of Pace. It must return when ctx is done.
	Throttle func(ctx context.Context, rng *rand.Rand)
	// Faults names the kinds of faults that the run may inject.
	Faults []string
	// Acks is the policy that lets a write to an eventual keyspace survive all faults
	// of the run: AcksQuorum if a fault destroys disks, and AcksLocal otherwise.
	Acks client.AckPolicy
}

// Rand returns a deterministic random source for the client or other actor with the
// given ID.
func (s *Site) Rand(client int) *rand.Rand { return rand.New(rand.NewPCG(s.Seed, uint64(client))) }

const (
	// opTimeout bounds every operation.
	opTimeout = 2 * time.Second
	// unavailableDelay is how long a client waits after its node was unreachable.
	// Without it, the history would fill with thousands of failures per second.
	unavailableDelay = 50 * time.Millisecond
)

// EachClient starts s.Clients concurrent clients per node, each of which calls work in
// a loop until ctx is done. Every call gets its own context with a timeout, which the
// end of the run does not cancel.
func (s *Site) EachClient(ctx context.Context, work func(ctx context.Context, id int, at Node, rng *rand.Rand)) {
	s.EachTurn(ctx, func(id, _ int, at Node, rng *rand.Rand) {
		op, cancel := context.WithTimeout(context.WithoutCancel(ctx), opTimeout)
		defer cancel()
		work(op, id, at, rng)
	})
}

// EachTurn is like EachClient, for work that spans several operations and manages its
// own contexts. The argument turn counts each client's calls from 0.
func (s *Site) EachTurn(ctx context.Context, work func(id, turn int, at Node, rng *rand.Rand)) {
	var wg sync.WaitGroup
	for id := range s.Clients * len(s.Nodes) {
		at, rng := s.Nodes[id%len(s.Nodes)], s.Rand(id)
		wg.Go(func() {
			for turn := 0; ctx.Err() == nil; turn++ {
				work(id, turn, at, rng)
				s.Pause(ctx, rng)
			}
		})
	}
	wg.Wait()
}

// record performs and records one operation. If the node is unreachable, it waits
// briefly before returning.
func (s *Site) record(ctx context.Context, o history.Op, in any, call func() (out any, outcome history.Outcome, err error)) history.Outcome {
	unavailable := false
	outcome := s.History.Do(o, in, func() (any, history.Outcome, error) {
		out, outcome, err := call()
		unavailable = errors.Is(err, client.ErrUnavailable)
		return out, outcome, err
	})
	if unavailable {
		wait.Sleep(ctx, unavailableDelay)
	}
	return outcome
}

// Pause calls s.Throttle, or else sleeps for a random time that averages s.Pace.
func (s *Site) Pause(ctx context.Context, rng *rand.Rand) {
	if s.Throttle != nil {
		s.Throttle(ctx, rng)
	} else if s.Pace > 0 {
		wait.Sleep(ctx, time.Duration(rng.Int64N(2*int64(s.Pace))))
	}
}

// At returns the eventual keyspace at a node. Calls fail immediately while the node is
// down.
func (s *Site) At(ctx context.Context, n Node) (client.Keyspace, error) {
	c, err := n.Client(ctx)
	if err != nil {
		return nil, err
	}
	return c.Keyspace(ctx, s.Keyspace)
}

// isAbsent reports whether err shows that a strong key does not exist. A node that cannot tell yet
// returns an error that matches both ErrJoining and ErrNotFound.
func isAbsent(err error) bool {
	return errors.Is(err, client.ErrNotFound) && !errors.Is(err, client.ErrJoining)
}

// OutcomeOf classifies the error of a write made with the native client.
func OutcomeOf(err error) history.Outcome {
	if err == nil {
		return history.OK
	}
	if errors.Is(err, client.ErrUnknownOutcome) {
		return history.Unknown
	}
	for _, refused := range [...]error{
		client.ErrNotFound, client.ErrBadRequest, client.ErrTooLarge, client.ErrConflict, client.ErrDenied, client.ErrFrozen, client.ErrOverloaded,
		client.ErrUnavailable, client.ErrNoQuorum, client.ErrDraining, client.ErrJoining, client.ErrFull, client.ErrNotCaughtUp,
	} {
		if errors.Is(err, refused) {
			return history.Failed
		}
	}
	return history.Unknown
}
