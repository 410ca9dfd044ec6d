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

// maxLag is how much later than another keeper a keeper may receive the same change directly.
const maxLag = time.Second

// A claim is one keeper's plan for a key.
type claim struct {
	keeper *undoer
	rows   []undo.Key
}

func (c claim) isDirect() bool { return c.keeper != nil && c.rows[0].DirectSinceMs != 0 }

// timeOf returns row.DirectSinceMs as the time since the start of the period, which no skew affects.
func (u *undoer) timeOf(row undo.Key) time.Duration {
	return time.UnixMilli(row.DirectSinceMs).Sub(u.since.At)
}

// planTogether replaces the keys in p, the plan of u, with the best of all keepers' plans. It returns the
// undoers that must execute the result.
func (u *undoer) planTogether(ctx context.Context, p *Plan) ([]*undoer, error) {
	keepers := []*undoer{u}
	for _, k := range u.others {
		other := u.at(k)
		theirs, err := other.plan(ctx)
		if err != nil {
			return nil, fmt.Errorf("read the history of node %s: %w; to read only that of %s, pass --since %s",
				display.Printable(k.Node), err, display.Printable(p.Node), display.ShellQuote(p.Moment(p.To)))
		}
		if theirs.Restores > p.Restores { // anti-entropy does not say which writes a restore has made
			p.Restores, p.Restored = theirs.Restores, theirs.Restored.Add(-k.Skew)
		}
		keepers, p.OtherNodes = append(keepers, other), append(p.OtherNodes, k.Node)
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

// chooseClaims returns, for each key, the direct plan that reaches back furthest, or else that of the first keeper.
func chooseClaims(keepers []*undoer) map[string]claim {
	claims := make(map[string]claim)
	for i, k := range keepers {
		for _, row := range k.rows {
			switch c := claims[row.Key]; {
			case c.keeper == k:
				claims[row.Key] = claim{k, append(c.rows, row)}
			case i == 0, row.DirectSinceMs != 0 && (!c.isDirect() || k.timeOf(row)+maxLag < c.keeper.timeOf(c.rows[0])):
				claims[row.Key] = claim{k, []undo.Key{row}}
			}
		}
		k.rows = nil
	}
	return claims
}

// at returns an undoer for the same selection, by the clock of another keeper.
func (u *undoer) at(k undo.Keeper) *undoer {
	other := &undoer{Target: u.Target, since: client.Moment{At: u.since.At.Add(k.Skew), Node: k.Node}, request: u.request, secondary: true}
	for _, ms := range []*int64{&other.request.UntilMs, &other.request.ArrivedMs} {
		if *ms != 0 {
			*ms = time.UnixMilli(*ms).Add(k.Skew).UnixMilli()
		}
	}
	return other
}

// firstKeys returns as many of keys as fit in one call.
func firstKeys(keys []string) (first [][]byte) {
	for bytes := 0; len(first) < min(len(keys), maxCallKeys) && bytes < maxCallKeyBytes; {
		key := keys[len(first)]
		first, bytes = append(first, []byte(key)), bytes+len(key)
	}
	return first
}
