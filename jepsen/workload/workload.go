//go:build linux

// Package workload is what clients do while faults happen. Everything that a checker needs is in the history, the last reads
// included: a saved history can be judged again.
//
// A workload is a value in a file of its own, and in the list of All.
package workload

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
	"github.com/meshkv/meshkv/jepsen/lab"
)

// A Workload is clients with a purpose.
type Workload struct {
	Name   string // as it is asked for: "set"
	About  string // which promise it is about, in a line
	Strong bool   // its keyspace is a strong one
	Etcd   bool   // its clients are those of etcd
	// Run works until ctx ends, while faults happen. Operations that have begun by then are not cut short. An error is one of the run.
	Run func(ctx context.Context, s *Site) error
	// Finish looks at the end: every node runs and reaches every other, and replicas are equal, or had time enough for it. May be nil.
	Finish func(ctx context.Context, s *Site) error
	// Check judges a history.
	Check func(ops []history.Op) check.Verdict
	// RequiredFault names a kind of fault without which Check cannot decide, or is empty. A suite adds it to every run.
	RequiredFault string
}

// All workloads.
func All() []Workload {
	return append(eventual(),
		cas(), etcdRegisters(), appends(), locks(), elections(), sessions(), bank(), strongSet(), strongWatch(), isolation(), replicas(),
	)
}

// Find is the workload of that name.
func Find(name string) (w Workload, known bool) {
	for _, w := range All() {
		if w.Name == name {
			return w, true
		}
	}
	return Workload{}, false
}

// A Site is where clients work.
type Site struct {
	*lab.Cluster
	History  *history.Recorder
	Keyspace string
	Seed     uint64
	Clients  int           // of each node
	Pace     time.Duration // between two operations of a client, on average
	// Faults are the names of those that may be made.
	Faults []string
	// Acks is what writes to an eventual keyspace ask for that are to outlast all faults of the run: AcksQuorum where disks are
	// lost, else AcksLocal.
	Acks client.AckPolicy
}

// Rand is the source of a client, or of whoever has that number.
func (s *Site) Rand(client int) *rand.Rand { return rand.New(rand.NewPCG(s.Seed, uint64(client))) }

const (
	// opTimeout bounds every operation.
	opTimeout = 2 * time.Second
	// awayPause is how long a client waits whose node was not reachable: otherwise it would be told so thousands of times a second.
	awayPause = 50 * time.Millisecond
)

// EachClient runs work for Clients clients at each node, side by side, again and again until ctx ends. Each operation has a
// context of its own, which the end of the run does not cut short.
func (s *Site) EachClient(ctx context.Context, work func(ctx context.Context, id int, at *lab.Node, rng *rand.Rand)) {
	s.EachTurn(ctx, func(id, _ int, at *lab.Node, rng *rand.Rand) {
		op, cancel := context.WithTimeout(context.WithoutCancel(ctx), opTimeout)
		defer cancel()
		work(op, id, at, rng)
	})
}

// EachTurn is EachClient for work of more than one operation, which sees to its own contexts. turn counts from 0 for each client.
func (s *Site) EachTurn(ctx context.Context, work func(id, turn int, at *lab.Node, rng *rand.Rand)) {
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

// ask does one operation, and records it. A client whose node is away waits a moment before it goes on.
func (s *Site) ask(ctx context.Context, o history.Op, in any, call func() (out any, outcome history.Outcome, err error)) history.Outcome {
	away := false
	outcome := s.History.Do(o, in, func() (any, history.Outcome, error) {
		out, outcome, err := call()
		away = errors.Is(err, client.ErrUnavailable)
		return out, outcome, err
	})
	if away {
		rest(ctx, awayPause)
	}
	return outcome
}

// Pause is the time between two operations, by chance.
func (s *Site) Pause(ctx context.Context, rng *rand.Rand) {
	if s.Pace == 0 {
		return
	}
	rest(ctx, time.Duration(rng.Int64N(2*int64(s.Pace))))
}

func rest(ctx context.Context, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
	case <-t.C:
	}
}

// At is the keyspace at a node. Calls fail at once while the node is away.
func (s *Site) At(ctx context.Context, n *lab.Node) (client.Keyspace, error) {
	c, err := n.Client(ctx)
	if err != nil {
		return nil, err
	}
	return c.Keyspace(ctx, s.Keyspace)
}

// OutcomeOf says how a write ended for its client.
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
