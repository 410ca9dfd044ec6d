package storage

import (
	"bytes"
	"context"
	"runtime"
	"sync"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/cellblock"
	bolt "go.etcd.io/bbolt"
)

const (
	// A worker verifies and decodes stored cells in chunks of at most this size.
	chunkPairs = 16 * cellblock.MaxCells
	chunkBytes = 1 << 20
	// maxMappedBytes is how much of the bbolt file a cellReader reads before it removes
	// the pages from resident memory.
	maxMappedBytes = 8 << 20
)

// A cellReader verifies and decodes the cells of one keyspace in parallel. The workers take
// turns at advancing one cursor by a chunk.
type cellReader struct {
	over   *dirtyKeyspace // the keyspace's changes from the write-ahead log
	log    *logReader
	blocks bool // see Options.Blocks

	// These fields are set only if the bbolt file has the keyspace.
	cursor  *bolt.Cursor
	context uint32
	dropped map[crdt.Dot]struct{} // the dots of over.drops

	mu      sync.Mutex // protects the cursor's position and the fields below
	last    []byte     // the latest key from the cursor
	atEnd   bool
	mapped  int // bytes read since the pages were last released
	state   KeyspaceState
	total   total      // of the cells in the file
	present []crdt.Dot // IDs of the values that are both changed in over and stored in the file
}

type pair struct{ k, v []byte }

// read fills r.state with the cells of the keyspace. bucket is nil if they are all in the
// log. read reduces r.over to the changes that the file still lacks.
func (r *cellReader) read(ctx context.Context, name string, bucket *bolt.Bucket) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var workers sync.WaitGroup
	if bucket != nil {
		r.cursor, r.context = bucket.Cursor(), checksumContext(name, bucketCells)
		r.dropped = make(map[crdt.Dot]struct{}, len(r.over.drops))
		for _, d := range r.over.drops {
			r.dropped[d] = struct{}{}
		}
		for range runtime.GOMAXPROCS(0) {
			workers.Go(func() {
				if err := catchFaults(r.path(), func() error { return r.readFile(ctx) }); err != nil {
					fail(err)
				}
			})
		}
	}
	if err := r.readLog(ctx); err != nil {
		fail(err)
	}
	workers.Wait()
	if err := context.Cause(ctx); err != nil {
		return err
	}
	r.over.drops = nil
	for _, d := range r.present {
		if !r.over.puts.remove(d) {
			r.over.drops = append(r.over.drops, d)
		}
	}
	return nil
}

func (r *cellReader) path() string { return r.cursor.Bucket().Tx().DB().Path() }

// readLog decodes the cells that the log has added.
func (r *cellReader) readLog(ctx context.Context) error {
	p := cellPacker{blocks: r.blocks}
	for puts := range batches(r.over.puts.ascending) {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := r.log.read(puts); err != nil {
			return err
		}
		for _, put := range puts {
			if _, err := p.add(put.value[4:]); err != nil {
				return err
			}
		}
		r.collect(&p, total{}, nil)
	}
	return nil
}

// readFile decodes chunks of the bucket until none is left.
func (r *cellReader) readFile(ctx context.Context) (err error) {
	p := cellPacker{blocks: r.blocks}
	var chunk []pair
	for ctx.Err() == nil {
		if chunk, err = r.nextChunk(chunk[:0]); err != nil || len(chunk) == 0 {
			return err
		}
		if err := r.decode(&p, chunk); err != nil {
			return err
		}
	}
	return nil
}

// nextChunk appends the next pairs of the bucket to chunk. It checks that the keys ascend,
// so that a damaged branch page cannot cause an endless loop.
func (r *cellReader) nextChunk(chunk []pair) ([]pair, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mapped >= maxMappedBytes {
		releaseMappedPages(r.cursor.Bucket().Tx())
		r.mapped = 0
	}
	for limit := r.mapped + chunkBytes; !r.atEnd && len(chunk) < chunkPairs && r.mapped < limit; {
		var p pair
		if r.last == nil {
			p.k, p.v = r.cursor.First()
		} else {
			p.k, p.v = r.cursor.Next()
		}
		if r.atEnd = p.k == nil; r.atEnd {
			break
		}
		if bytes.Compare(r.last, p.k) >= 0 {
			return nil, &DamageError{File: r.path(), Reason: "the database file is corrupt: it has keys out of order"}
		}
		r.last, r.mapped, chunk = p.k, r.mapped+len(p.v), append(chunk, p)
	}
	return chunk, nil
}

// decode verifies the pairs of chunk, and decodes those that the log does not supersede.
func (r *cellReader) decode(p *cellPacker, chunk []pair) error {
	var sum total
	var present []crdt.Dot
	for _, stored := range chunk {
		body, ok := verifyChecksum(r.context, stored.k, stored.v)
		if !ok || len(stored.k) != 16 {
			return &DamageError{File: r.path(), Reason: "corrupt database file: a stored value fails its checksum"}
		}
		sum.add(elementHash(stored.k, stored.v))
		dot := keyDot(stored.k)
		if _, drop := r.dropped[dot]; drop || r.over.puts.has(dot) {
			present = append(present, dot)
		} else if got, err := p.add(body); err != nil || got != dot {
			return &DamageError{File: r.path(), Reason: "corrupt database file: a stored value cannot be decoded, or is stored under the wrong key", Cause: err}
		}
	}
	r.collect(p, sum, present)
	return nil
}

// collect adds the results of one chunk to r, and empties p.
func (r *cellReader) collect(p *cellPacker, sum total, present []crdt.Dot) {
	st := p.finish()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.state.Cells = append(r.state.Cells, st.Cells...)
	r.state.Blocks = append(r.state.Blocks, st.Blocks...)
	r.present = append(r.present, present...)
	r.total.merge(sum)
}

// A cellPacker decodes cells, and copies the small ones straight into full blocks.
type cellPacker struct {
	blocks  bool
	pending []crdt.Cell // the cells of the next block, which still alias their encodings
	state   KeyspaceState
}

// add decodes a cell and returns its dot. encoded must stay unchanged until finish.
func (p *cellPacker) add(encoded []byte) (crdt.Dot, error) {
	var dec crdt.Decoder
	var c crdt.Cell
	dec.Reset(encoded)
	if err := dec.SharedCell(&c); err != nil {
		return crdt.Dot{}, err
	}
	if !p.blocks || !cellblock.Accepts(&c) {
		p.state.Cells = append(p.state.Cells, c.Pack())
	} else if p.pending = append(p.pending, c); len(p.pending) == cellblock.MaxCells {
		p.state.Blocks = append(p.state.Blocks, new(cellblock.New(p.pending)))
		p.pending = p.pending[:0]
	}
	return c.Dot, nil
}

// finish returns the cells that were added since the previous call.
func (p *cellPacker) finish() KeyspaceState {
	st := p.state
	for _, c := range p.pending {
		st.Cells = append(st.Cells, c.Pack())
	}
	p.pending, p.state = p.pending[:0], KeyspaceState{}
	return st
}
