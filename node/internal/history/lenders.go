package history

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/undolog"
	"github.com/meshkv/meshkv/internal/format/display"
)

const (
	// probeTimeout is how long a keeper waits for the others to confirm that they have a history.
	probeTimeout = time.Second
	// skewTolerance is by how much a measurement of a clock may contradict the previous one.
	skewTolerance = 50 * time.Millisecond
	// maxSkews limits the clocks that a keeper remembers.
	maxSkews = 64
)

// lenders implements undolog.Lenders for the other keepers of a log.
type lenders struct {
	keeper *Keeper
	log    string
	nodes  string // separated by newlines, which keeps the type comparable
}

// Nodes implements undolog.Lenders.
func (l lenders) Nodes() []string { return strings.Split(l.nodes, "\n") }

// Export implements undolog.Lenders.
func (l lenders) Export(ctx context.Context, node string, below uint64) (undolog.Piece, int64, error) {
	r, clock, err := l.keeper.askKeeper(ctx, node, handoverRequest{Log: l.log, Below: below, UntilMs: math.MaxInt64 / 2})
	if err != nil { // the cause is text, because ErrNotFound would stand for a missing key
		return undolog.Piece{}, 0, fmt.Errorf("%w: cannot read the history at node %s: %v; repeat the command", client.ErrUnavailable, display.Printable(node), err)
	}
	return r.Piece, l.keeper.skews.update(node, clock).Milliseconds(), nil
}

// borrow makes r also read the histories that its call names.
func (k *Keeper) borrow(r *reader) error {
	if !r.mayBorrow() || len(r.lenderNames()) == 0 {
		return nil
	}
	nodes := r.lenderNames()
	if len(nodes) >= maxKeepers || slices.ContainsFunc(nodes, func(node string) bool { return strings.Contains(node, "\n") }) {
		return fmt.Errorf("%w: invalid list of other keepers; pass the one that the first page returned", client.ErrBadRequest)
	}
	r.query.Lenders = lenders{k, r.log.Name(), strings.Join(nodes, "\n")}
	return nil
}

// mayBorrow reports whether other histories can complete that of r. A past state, and a rollback to it, are those of one node.
// undo.Request.Late selects writes by their arrival here, which no other clock can falsify.
func (r *reader) mayBorrow() bool {
	if r.space != nil || r.log == r.removed || r.call.Past == nil {
		return false
	}
	switch q := r.call.Past.Undo; r.call.Op {
	case client.OpPlanUndo, client.OpUndo:
		return q != nil && !q.Rollback && !q.Late && q.Counters == nil
	}
	return r.call.Op == client.OpChangesSince
}

// mayHaveReadMore reports whether the undo that has made s may have read a history which r does not.
func (r *reader) mayHaveReadMore(s *undolog.Step) bool {
	if !r.mayBorrow() {
		return false
	}
	keeper := r.source.Writer(s.Writer)
	return strings.Contains(s.Author.Client, mergedMark+"+undo-") || keeper != r.Node && !slices.Contains(r.lenderNames(), keeper)
}

// lenderNames returns the nodes whose histories the call asks to merge.
func (r *reader) lenderNames() []string {
	if names := r.call.Past.OtherKeepers; names != nil {
		return *names
	}
	return nil
}

// offerLenders sets r.OtherKeepers if r is a first page that their histories may improve. It also measures their
// clocks, which a request for a piece takes too long for.
func (k *Keeper) offerLenders(ctx context.Context, r *reader) {
	if r.start.Node != "" || r.query.Lenders != nil || r.call.Op == client.OpUndo || !r.mayBorrow() || !r.coverage.MissedWrites() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	nodes := k.otherKeepers(r.log)
	var wg sync.WaitGroup
	for i, node := range nodes {
		wg.Go(func() {
			if _, clock, err := k.askKeeper(ctx, node, handoverRequest{Log: r.log.Name()}); err != nil {
				nodes[i] = ""
			} else {
				k.skews.update(node, clock)
			}
		})
	}
	wg.Wait()
	nodes = slices.DeleteFunc(nodes, func(node string) bool { return node == "" })
	r.OtherKeepers = nodes[:min(len(nodes), maxKeepers-1)]
}

// A skewRange is a measurement of how far the clock of another node is ahead.
type skewRange struct{ least, most time.Duration }

func (r skewRange) allows(skew, tolerance time.Duration) bool {
	return r.least-tolerance <= skew && skew <= r.most+tolerance
}

// skews holds an estimate for the clock of each lender. An estimate stays until a measurement contradicts it, so a borrowed change
// has the same time in a list of changes and in the undo that selects it. The zero value is ready to use.
type skews struct {
	mu     sync.Mutex
	byNode map[string]time.Duration
}

// update takes a measurement, and returns the estimate.
func (s *skews) update(node string, measured skewRange) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !measured.allows(s.byNode[node], skewTolerance) {
		if s.byNode == nil || len(s.byNode) >= maxSkews {
			s.byNode = make(map[string]time.Duration)
		}
		s.byNode[node] = measured.least + (measured.most-measured.least)/2
	}
	return s.byNode[node]
}
