package bulk

import (
	"iter"
	"time"

	"github.com/meshkv/meshkv/client"
)

// LoadCounts are the result of [Target.Load].
type LoadCounts struct {
	Put     int // keys with at least one value that had not expired
	Expired int // values that had expired, by their own TTL or with their key
}

// CountLoad returns what [Target.Load] would return for chunks, without writing them.
func CountLoad(chunks iter.Seq2[[]client.Change, error]) (LoadCounts, error) {
	var f expiryFilter
	for changes, err := range chunks {
		if err != nil {
			return f.LoadCounts, err
		}
		f.apply(changes, time.Now())
	}
	return f.LoadCounts, nil
}

// An expiryFilter removes what has expired from the consecutive chunks of a backup. A key may
// span chunks. Unless the key is a register, its expiry is its last change.
type expiryFilter struct {
	LoadCounts
	key  string // of the latest change
	live int    // changes of key that were kept
}

// apply filters one chunk in place. For changes that expire later, it also sets a TTL,
// because older nodes ignore the Expires field.
func (f *expiryFilter) apply(changes []client.Change, now time.Time) []client.Change {
	kept := changes[:0]
	for _, c := range changes {
		if c.Key != f.key {
			f.key, f.live = c.Key, 0
		}
		expired := !c.Expires.IsZero() && !c.Expires.After(now)
		switch {
		case c.Verb != client.VerbExpire && expired:
			f.Expired++
			continue
		case c.Verb != client.VerbExpire:
			if f.live++; f.live == 1 {
				f.Put++
			}
			if !c.Expires.IsZero() {
				c.TTL = c.Expires.Sub(now)
			}
		case f.live == 0: // all elements have expired
			continue
		case expired:
			f.Put--
			f.Expired += f.live
			inEarlierChunk := f.live > len(kept)
			kept = kept[:max(len(kept)-f.live, 0)]
			if !inEarlierChunk { // otherwise the key has been created, and must expire
				continue
			}
		}
		kept = append(kept, c)
	}
	return kept
}
