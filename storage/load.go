package storage

import (
	"bytes"
	"context"
	"fmt"
	"runtime"
	"slices"
	"sync"

	"github.com/meshkv/meshkv/crdt"
	bolt "go.etcd.io/bbolt"
)

// chunkPairs is the number of stored cells that a worker verifies and decodes as one
// unit.
const chunkPairs = 512

// readCells verifies the bbolt file, and returns its content with the changes that were
// replayed from the write-ahead log applied on top.
//
// readCells also removes from replayed the changes that the file already reflects:
// values that an interrupted checkpoint wrote, and deletions of values that are not in
// the file.
func readCells(ctx context.Context, db *bolt.DB, replayed *dirtySet) (State, position, error) {
	st := State{Keyspaces: make(map[string]KeyspaceState)}
	var p position
	err := catchFaults(db.Path(), func() error {
		return db.View(func(tx *bolt.Tx) (err error) {
			if p, err = readPosition(tx); err != nil {
				return err
			}
			root := tx.Bucket(bucketKeyspaces)
			if root == nil {
				return &DamageError{File: db.Path(), Reason: "the database file is corrupt: it has no keyspaces bucket"}
			}
			found := 0
			err = root.ForEach(func(name, v []byte) error {
				ks := root.Bucket(name)
				if ks == nil {
					return &DamageError{File: db.Path(), Reason: "corrupt data: a keyspace is listed in the database file, but has no bucket"}
				}
				found++
				over := replayed.keyspaces[string(name)]
				if over != nil && over.reset {
					return nil
				}
				state, err := readKeyspace(ctx, ks, string(name), over)
				st.Keyspaces[string(name)] = state
				return err
			})
			// Finding more keyspaces than expected is fine: an interrupted checkpoint
			// may have created them.
			if err == nil && found < p.keyspaces {
				err = &DamageError{File: db.Path(), Reason: fmt.Sprintf("keyspaces are missing from the database file: found %d, want %d", found, p.keyspaces)}
			}
			return err
		})
	})
	if err != nil {
		return State{}, p, err
	}
	st.NodeID, st.HLCBound = p.nodeID, max(p.hlcBound, replayed.hlcBound)
	for name, over := range replayed.keyspaces {
		if over.gone {
			continue
		}
		ks, ok := st.Keyspaces[name]
		if !ok {
			ks.Clock = crdt.NewClock()
			over.drops = nil
			ks.Cells = slices.AppendSeq(ks.Cells, over.puts.all())
		}
		for inc, en := range over.clock {
			ks.Clock.Set(inc, en)
		}
		ks.Pending = mergePending(ks.Pending, over.pending)
		st.Keyspaces[name] = ks
	}
	return st, p, nil
}

func mergePending(have crdt.Dots, over map[crdt.Dot]bool) crdt.Dots {
	if len(over) == 0 {
		return have
	}
	set := make(map[crdt.Dot]struct{}, len(over))
	for d := range have.All() {
		set[d] = struct{}{}
	}
	for d, add := range over {
		if add {
			set[d] = struct{}{}
		} else {
			delete(set, d)
		}
	}
	return dotsOf(set)
}

// readKeyspace verifies and reads one keyspace. The argument over holds the keyspace's
// changes from the log, and may be nil.
func readKeyspace(ctx context.Context, ks *bolt.Bucket, name string, over *dirtyKeyspace) (KeyspaceState, error) {
	path := ks.Tx().DB().Path()
	damage := func(reason string) (KeyspaceState, error) {
		return KeyspaceState{}, &DamageError{File: path, Reason: reason}
	}
	want, ok := readTotals(ks, name)
	if !ok {
		return damage("corrupt database file: the stored element counts of a keyspace fail their checksum")
	}
	cells, clock, pending := ks.Bucket(bucketCells), ks.Bucket(bucketClock), ks.Bucket(bucketPending)
	if cells == nil || clock == nil || pending == nil {
		return damage("corrupt data: a keyspace lacks one of its buckets in the database file")
	}
	st := KeyspaceState{Clock: crdt.NewClock()}
	var got totals

	dec := crdt.NewDecoder()
	sum := checksumContext(name, bucketClock)
	err := clock.ForEach(func(k, v []byte) error {
		body, ok := verifyChecksum(sum, k, v)
		if !ok {
			return &DamageError{File: path, Reason: "corrupt database file: a keyspace's vector clock entry fails its checksum"}
		}
		got.clock.add(elementHash(k, v))
		dec.Reset(body)
		inc, en, err := dec.Entry()
		if err != nil || !bytes.Equal(incKey(nil, inc), k) {
			return &DamageError{File: path, Reason: "corrupt database file: a keyspace has a malformed clock entry in its vector clock"}
		}
		st.Clock.Set(inc, en)
		return nil
	})
	if err != nil {
		return KeyspaceState{}, err
	}
	sum = checksumContext(name, bucketPending)
	set := make(map[crdt.Dot]struct{})
	err = pending.ForEach(func(k, v []byte) error {
		if _, ok := verifyChecksum(sum, k, v); !ok || len(k) != 16 {
			return &DamageError{File: path, Reason: "corrupt database file: a stored deletion (pending removal) fails its checksum"}
		}
		got.pending.add(elementHash(k, v))
		set[keyDot(k)] = struct{}{}
		return nil
	})
	if err != nil {
		return KeyspaceState{}, err
	}
	st.Pending = dotsOf(set)

	r := cellReader{name: name, path: path, over: over, context: checksumContext(name, bucketCells)}
	if got.cells, err = r.read(ctx, cells, want.cells.count); err != nil {
		return KeyspaceState{}, err
	}
	if got != want {
		return damage(fmt.Sprintf("corrupt database file: a keyspace has missing or extra records: their counts and hashes are %v, want %v", got, want))
	}
	st.Cells = r.cells
	return st, nil
}

// A cellReader verifies and decodes the cells of one keyspace in parallel. One
// goroutine walks the bucket and passes chunks to a pool of workers.
type cellReader struct {
	name    string
	path    string
	context uint32
	over    *dirtyKeyspace // the keyspace's changes from the log, or nil

	mu      sync.Mutex // protects the fields below
	cells   []*crdt.Cell
	total   total
	present []crdt.Dot // IDs of the values that are both changed in r.over and stored in the file
	err     error
}

type pair struct{ k, v []byte }

func (r *cellReader) read(ctx context.Context, bucket *bolt.Bucket, count uint64) (total, error) {
	if count > uint64(bucket.Tx().Size())/16 {
		return total{}, &DamageError{File: r.path, Reason: "corrupt database file: a keyspace's stored number of values exceeds what the file can hold"}
	}
	var dropped map[crdt.Dot]struct{}
	if r.over != nil {
		dropped = make(map[crdt.Dot]struct{}, len(r.over.drops))
		for _, d := range r.over.drops {
			dropped[d] = struct{}{}
		}
		count += uint64(r.over.puts.len)
	}
	r.cells = make([]*crdt.Cell, 0, count)

	work := make(chan []pair, 4*runtime.GOMAXPROCS(0))
	var wg sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		wg.Go(func() {
			dec := crdt.NewDecoder()
			for pairs := range work {
				err := catchFaults(r.path, func() error { return r.decode(dec, pairs, dropped) })
				if err != nil {
					r.fail(err)
				}
			}
		})
	}
	walkErr := func() error {
		defer wg.Wait()
		defer close(work) // deferred, because a damaged page can make the walk panic
		return r.walk(ctx, bucket, work)
	}()
	if r.err != nil {
		return total{}, r.err
	}
	if walkErr != nil {
		return total{}, walkErr
	}
	if r.over != nil {
		r.applyReplayed()
	}
	return r.total, nil
}

// walk sends all key-value pairs of the bucket to the channel work, in chunks. It
// checks that the keys ascend, so that a damaged branch page cannot cause an endless
// loop.
func (r *cellReader) walk(ctx context.Context, bucket *bolt.Bucket, work chan<- []pair) error {
	chunk := make([]pair, 0, chunkPairs)
	c := bucket.Cursor()
	var last []byte
	for k, v := c.First(); k != nil; k, v = c.Next() {
		if last != nil && bytes.Compare(last, k) >= 0 {
			return &DamageError{File: r.path, Reason: "the database file is corrupt: it has keys out of order"}
		}
		last = k
		if chunk = append(chunk, pair{k, v}); len(chunk) == chunkPairs {
			if err := ctx.Err(); err != nil {
				return err
			}
			work <- chunk
			chunk = make([]pair, 0, chunkPairs)
		}
	}
	work <- chunk
	return nil
}

func (r *cellReader) decode(dec *crdt.Decoder, pairs []pair, dropped map[crdt.Dot]struct{}) error {
	cells := make([]*crdt.Cell, 0, len(pairs))
	var sum total
	var present []crdt.Dot
	for _, p := range pairs {
		body, ok := verifyChecksum(r.context, p.k, p.v)
		if !ok || len(p.k) != 16 {
			return &DamageError{File: r.path, Reason: "corrupt database file: a stored value fails its checksum"}
		}
		sum.add(elementHash(p.k, p.v))
		dot := keyDot(p.k)
		if r.over != nil {
			_, drop := dropped[dot]
			if drop || r.over.puts.has(dot) {
				present = append(present, dot)
			}
			if drop {
				continue
			}
		}
		dec.Reset(body)
		c, err := dec.Cell()
		if err != nil || c.Dot != dot {
			return &DamageError{File: r.path, Reason: "corrupt database file: a stored value cannot be decoded, or is stored under the wrong key", Cause: err}
		}
		cells = append(cells, c)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cells = append(r.cells, cells...)
	r.present = append(r.present, present...)
	r.total.merge(sum)
	return nil
}

func (r *cellReader) fail(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.err == nil {
		r.err = err
	}
}

// applyReplayed adds the log's puts to r.cells, and reduces r.over to the changes that
// the file still lacks.
func (r *cellReader) applyReplayed() {
	var drops []crdt.Dot
	for _, d := range r.present {
		if !r.over.puts.remove(d) {
			drops = append(drops, d)
		}
	}
	r.over.drops = drops
	r.cells = slices.AppendSeq(r.cells, r.over.puts.all())
}
