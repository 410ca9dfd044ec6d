package storage

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/damage"
)

// readCellFile returns the readable content of the bbolt file; see remains.adoptOrphans for guess. It does
// not use bbolt, which cannot open a file without a meta page.
func readCellFile(ctx context.Context, dir string, guess NameGuess) (r *remains, err error) {
	path := filepath.Join(dir, cellFileName)
	info, err := os.Stat(path)
	if errors.Is(err, os.ErrNotExist) || err == nil && info.Size() == 0 {
		r = newLostRemains()
		r.assess()
		return r, nil
	}
	data, err := mapFile(path)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, unmapFile(data)) }()
	log, err := readLogStart(dir)
	if err != nil {
		return nil, err
	}
	survey := surveyPages(ctx, data)
	r, err = readBestTree(ctx, data, &survey, log)
	if err != nil {
		return nil, err
	}
	if err := r.adoptOrphans(ctx, data, survey.buckets, guess); err != nil {
		return nil, err
	}
	r.assess()
	return r, ctx.Err()
}

func readLogStart(dir string) (l logStart, err error) {
	firsts, err := listSegments(dir)
	if err != nil || len(firsts) == 0 {
		return l, err
	}
	end, err := readLogEnd(dir)
	return logStart{first: firsts[0], nodeID: end.nodeID}, err
}

// newLostRemains returns the content of a file that has no readable tree.
func newLostRemains() *remains {
	r := newRemains()
	r.lacksKeyspaces, r.lacksBuckets = true, true
	return r
}

// readTree returns the content that one root of the file leads to.
func readTree(ctx context.Context, data []byte, root treeRoot) (*remains, error) {
	w := newPageWalk(data, root)
	p, keyspaces, err := w.root(root.id)
	if errors.Is(err, ErrFormat) {
		return nil, err
	}
	r := newRemains() // after any other error, the position is unknown
	r.nodeID, r.next, r.hlcBound = p.nodeID, p.next, p.hlcBound
	w.bucket(keyspaces, func(name, bucket []byte) {
		if name == nil || ctx.Err() != nil {
			r.lacksKeyspaces = true
			return
		}
		ks := readKeyspaceRemains(w, string(name), bucket)
		if !ks.hasTotals && ks.got == (totals{}) { // the name may be damaged too
			r.lacksKeyspaces = true
			return
		}
		r.keyspaces[string(name)] = ks
		r.lacksBuckets = r.lacksBuckets || !ks.hasTotals
	})
	r.lacksKeyspaces = r.lacksKeyspaces || len(r.keyspaces) < p.keyspaces
	r.lacksBuckets = r.lacksBuckets || r.lacksKeyspaces
	return r, ctx.Err()
}

// readKeyspaceRemains returns the readable content of a keyspace's bucket.
func readKeyspaceRemains(w *pageWalk, name string, bucket []byte) *keyspaceRemains {
	parts := make(map[string][]byte)
	w.bucket(bucket, func(key, value []byte) { parts[string(key)] = value })
	ks := newKeyspaceRemains()
	ks.want, ks.hasTotals = parseTotals(name, parts[string(keyTotals)])
	ks.readCells(w, name, parts[string(bucketCells)])

	dec := crdt.NewDecoder()
	w.bucket(parts[string(bucketClock)], func(key, value []byte) {
		if body, ok := verifyChecksum(checksumContext(name, bucketClock), key, value); ok {
			dec.Reset(body)
			if inc, entry, err := dec.Entry(); err == nil {
				ks.got.clock.add(elementHash(key, value))
				ks.clock.Set(inc, entry)
			}
		}
	})
	w.bucket(parts[string(bucketPending)], func(key, value []byte) {
		if _, ok := verifyChecksum(checksumContext(name, bucketPending), key, value); ok && len(key) == dotKeySize {
			ks.got.pending.add(elementHash(key, value))
			ks.pending[keyDot(key)] = struct{}{}
		}
	})
	return ks
}

// readCells reads the bucket of cells. They are sorted by dot, so an unreadable one lies between its
// readable neighbors.
func (ks *keyspaceRemains) readCells(w *pageWalk, name string, bucket []byte) {
	var last crdt.Dot
	disordered := false // a damaged offset has led to another cell
	sum := checksumContext(name, bucketCells)
	w.bucket(bucket, func(key, value []byte) {
		open := len(ks.gaps) > 0 && ks.gaps[len(ks.gaps)-1].before == lastDot
		_, intact := verifyChecksum(sum, key, value)
		c, err := decodeCell(value[min(checksumSize, len(value)):])
		if intact && err == nil {
			if open {
				ks.gaps[len(ks.gaps)-1].before = c.Dot
			}
			disordered = disordered || c.Dot.Compare(last) <= 0
			if ks.cells[c.Dot] == nil {
				ks.got.cells.add(elementHash(key, value))
			}
			ks.cells[c.Dot], last = c, c.Dot
			return
		}
		if !open {
			ks.gaps = append(ks.gaps, dotRange{after: last, before: lastDot})
		}
		if err == nil && len(ks.damagedKeys) < damage.MaxKeys {
			ks.damagedKeys = append(ks.damagedKeys, c.Key)
		}
		if err == nil && bytes.Equal(key, dotKey(nil, c.Dot)) {
			ks.damaged[c.Dot] = true
		} else {
			ks.gaps[len(ks.gaps)-1].unknown = true
		}
	})
	if disordered {
		ks.gaps = []dotRange{{before: lastDot, unknown: true}}
	}
}

// assess compares what was read from the file with its totals, and records the loss.
func (r *remains) assess() {
	r.incomplete = r.lacksKeyspaces || r.next == 0
	r.loss.WholeKeyspaces = r.incomplete
	for name, ks := range r.keyspaces {
		loss := damage.Keyspace{Values: int(ks.want.cells.count - ks.got.cells.count), Keys: ks.damagedKeys}
		switch {
		case ks.hasTotals && ks.got.cells == ks.want.cells:
			ks.gaps, loss.Keys = nil, nil
		case !ks.hasTotals || len(ks.gaps) == 0 || r.mayBeStale: // the pages of a stale tree may have been reused
			ks.gaps = []dotRange{{before: lastDot}}
		}
		if !ks.hasTotals || loss.Values < 0 || loss.Values == 0 && len(ks.gaps) > 0 {
			loss.Values = -1
		}
		if !ks.hasTotals || ks.got != ks.want {
			r.loss.Keyspaces[name] = loss
		}
	}
}
