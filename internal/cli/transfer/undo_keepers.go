package transfer

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// A history that has missed writes, as in a partition, lacks the values that were overwritten meanwhile, and
// whole keys that were created and deleted. An undo then also plans at the other keepers, and leaves each key to
// one that has received its changes directly.

// The limits of undo.Request.Keys in one call.
const (
	maxCallKeys     = 2000
	maxCallKeyBytes = 256 << 10
)

// Arrival times at two keepers count as equal if they differ by at most maxLag.
const maxLag = time.Second

// A claim is one keeper's plan for a key. A key that is restored in part has two rows.
type claim struct {
	keeper *undoer
	rows   []undo.Key
}

// beats reports whether c rests on a better history than other, which may be the zero claim. The oldest change
// decides which value returns, so it must be direct, and the other keeper must have no older direct one.
func (c claim) beats(other claim) bool {
	ours := c.rows[0].Evidence
	if ours.DirectSinceMs == 0 || other.keeper == nil {
		return ours.DirectSinceMs != 0
	}
	theirs := other.rows[0].Evidence
	lead := time.UnixMilli(theirs.DirectSinceMs).Sub(other.keeper.since.At) - time.UnixMilli(ours.DirectSinceMs).Sub(c.keeper.since.At)
	return theirs.DirectSinceMs == 0 || lead > maxLag || lead >= -maxLag && theirs.Indirect && !ours.Indirect
}

// planTogether replaces the keys in p, the plan of u, with the best of all keepers' plans. It returns the
// undoers that must execute the result.
func (u *undoer) planTogether(ctx context.Context, p *Plan) ([]*undoer, error) {
	first, err := u.measureClock(ctx, p.Node)
	if err != nil {
		return nil, err
	}
	keepers := []*undoer{u}
	for _, node := range u.others {
		other, err := u.at(ctx, node, first)
		var theirs Plan
		if err == nil {
			theirs, err = other.plan(ctx)
		}
		if err != nil {
			return nil, fmt.Errorf("read the history of node %s: %w; to read only that of %s, pass --since %s",
				display.Printable(node), err, display.Printable(p.Node), display.ShellQuote(p.Moment(p.To)))
		}
		if theirs.Restores > p.Restores { // anti-entropy does not say which writes a restore has made
			p.Restores, p.Restored = theirs.Restores, p.To.Add(theirs.Restored.Sub(theirs.To))
		}
		keepers, p.OtherNodes = append(keepers, other), append(p.OtherNodes, node)
	}

	claims := chooseClaims(keepers)
	p.resetKeys()
	p.Equal = 0
	for _, key := range slices.Sorted(maps.Keys(claims)) {
		c := claims[key]
		if c.rows[0].Action == "" {
			p.Equal++
			continue
		}
		p.addKeys(c.rows)
		c.keeper.keys = append(c.keeper.keys, key)
	}
	return slices.DeleteFunc(keepers, func(k *undoer) bool { return len(k.keys) == 0 }), nil
}

// chooseClaims returns the best claim for each key. That of the first keeper stands unless another one beats it.
func chooseClaims(keepers []*undoer) map[string]claim {
	claims := make(map[string]claim)
	for i, k := range keepers {
		for _, row := range k.rows {
			switch best, c := claims[row.Key], (claim{k, []undo.Key{row}}); {
			case best.keeper == k:
				claims[row.Key] = claim{k, append(best.rows, row)}
			case i == 0, c.beats(best):
				claims[row.Key] = c
			}
		}
		k.rows = nil
	}
	return claims
}

// at returns an undoer for the same selection, by the clock of another keeper. ours is the clock of u's keeper.
func (u *undoer) at(ctx context.Context, node string, ours clock) (*undoer, error) {
	theirs, err := u.measureClock(ctx, node)
	if err != nil {
		return nil, err
	}
	skew := (theirs.skew - ours.skew).Round(time.Millisecond)
	if skew.Abs() <= ours.maxError+theirs.maxError {
		skew = 0
	}
	other := &undoer{Target: u.Target, since: client.Moment{At: u.since.At.Add(skew), Node: node}, request: u.request, secondary: true}
	for _, ms := range []*int64{&other.request.UntilMs, &other.request.ArrivedMs} {
		if *ms != 0 {
			*ms += skew.Milliseconds()
		}
	}
	return other, nil
}

// A clock says how far a keeper's clock is ahead of the local one.
type clock struct{ skew, maxError time.Duration }

// measureClock asks a keeper for a plan for no counters, which reads no history.
func (u *undoer) measureClock(ctx context.Context, node string) (clock, error) {
	probe := undoer{Target: u.Target, since: client.Moment{Node: node}, request: undo.Request{Counters: new(undo.Counters)}}
	sent := time.Now()
	page, err := probe.call(ctx, client.OpPlanUndo, "")
	maxError := time.Since(sent) / 2
	return clock{page.Now.Sub(sent) - maxError, maxError}, err
}

// firstKeys returns as many of keys as fit in one call.
func firstKeys(keys []string) (first [][]byte) {
	for bytes := 0; len(first) < min(len(keys), maxCallKeys) && bytes < maxCallKeyBytes; {
		key := keys[len(first)]
		first, bytes = append(first, []byte(key)), bytes+len(key)
	}
	return first
}
