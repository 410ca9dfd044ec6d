package keyspace

import (
	"context"
	"errors"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
)

// largeBatch is the number of changes above which a write takes turns with other large writes.
const largeBatch = 128

// writeBatch is like write, for n changes. Only one large batch waits for k.mu at a time, so a single
// write is delayed by at most two of them, however many a restore has sent.
func (k *Keyspace) writeBatch(ctx context.Context, now time.Time, n int, c concern, token *client.Token, change func(crdt.HLC) error) error {
	if n <= largeBatch {
		return k.write(ctx, now, c, token, change)
	}
	k.batchTurn.Lock()
	endTurn := sync.OnceFunc(k.batchTurn.Unlock)
	defer endTurn()
	return k.write(ctx, now, c, token, func(h crdt.HLC) error {
		endTurn()
		return change(h)
	})
}

// prefetchKeys is the number of keys that are prefetched and then changed together.
const prefetchKeys = 32

// prefetched yields the elements of batch, and loads the index entries of their keys shortly before.
// The caller must hold k.mu.
func prefetched[T any](k *Keyspace, batch []T, key func(*T) string) iter.Seq[*T] {
	return func(yield func(*T) bool) {
		for part := range slices.Chunk(batch, prefetchKeys) {
			if len(part) > 1 {
				k.index.Warm(len(part), func(i int) string { return key(&part[i]) })
			}
			for i := range part {
				if !yield(&part[i]) {
					return
				}
			}
		}
	}
}

// errNoRoomToMerge rejects a merged update; see op.WithMerged.
var errNoRoomToMerge = errors.New("the keyspace is too close to a limit for merged puts: make them one by one")

// maxGrowthOfPuts returns an upper bound on the growth of the given puts, at any point among them.
func maxGrowthOfPuts(puts []client.Change) growth {
	g := growth{keys: int64(len(puts)), puts: int64(len(puts))}
	for i := range puts {
		g.bytes += int64(len(puts[i].Key) + len(puts[i].Value))
	}
	return g
}

// admitMerged decides whether independent writes, whose growth is at most g, may share one op. They
// may if the limits would allow each of them in turn, and are then charged to the rate limiter. The
// caller must hold k.mu.
func (k *Keyspace) admitMerged(now time.Time, g growth) bool {
	r := k.rules.Load()
	if r == nil {
		return true
	}
	tooManyKeys := r.MaxKeys > 0 && g.keys > 0 && k.usedKeys()+g.keys > r.MaxKeys
	tooManyBytes := r.MaxBytes > 0 && g.bytes > 0 && k.usedBytes()+g.bytes > r.MaxBytes
	exceedsBurst := r.Rate > 0 && g.puts > r.Rate // the limiter would allow it, and go into debt
	if r.Frozen || tooManyKeys || tooManyBytes || exceedsBurst {
		return false
	}
	if g.puts == 0 {
		return true
	}
	_, ok := k.rate.take(g.puts, now.UnixMilli())
	return ok
}
