package storage

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/failpoint"
	"github.com/meshkv/meshkv/internal/base/wait"
	bolt "go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
)

// A checkpoint copies the changes in the write-ahead log to the bbolt file, in
// transactions of bounded size. Only the last transaction advances the log position
// that the file records. A crash before that is harmless: the log is replayed from the
// old position, which repeats every change that the checkpoint may have written.
type checkpoint struct {
	db      *bolt.DB
	set     *dirtySet
	log     *logReader
	end     position // the position to store at the end; the run method fills in its count of keyspaces
	pause   func(context.Context) error
	onFull  func() // called whenever a transaction fails because the disk is full
	enc     *crdt.Encoder
	key     []byte
	written uint64 // number of elements put or deleted
	stuckTx bool   // a transaction could not be rolled back, so closing db would block forever
}

// denseFill is how full bbolt makes the pages that it splits. Most keys arrive in
// ascending order, so a page rarely needs space for later insertions.
const denseFill = 0.9

// Size limits of one transaction of a checkpoint or compaction.
const (
	maxTxChanges = 4096
	maxTxBytes   = 2 << 20
)

// run writes the checkpoint. If ctx is done, it stops between two transactions and
// returns ctx.Err().
func (c *checkpoint) run(ctx context.Context) error {
	defer c.log.close()
	c.enc = crdt.NewEncoder()
	names := slices.Sorted(maps.Keys(c.set.keyspaces))
	for _, name := range names {
		set := c.set.keyspaces[name]
		if set.reset {
			if err := c.update(ctx, func(tx *bolt.Tx) error { return deleteKeyspace(tx, name) }); err != nil {
				return err
			}
			if err := c.pause(ctx); err != nil {
				return err
			}
		}
		for changes := range batches(set.changes) {
			if err := c.writeCells(ctx, name, changes); err != nil {
				return err
			}
			if err := c.pause(ctx); err != nil {
				return err
			}
		}
	}
	return c.update(ctx, func(tx *bolt.Tx) error {
		for _, name := range names {
			if c.set.keyspaces[name].gone {
				continue
			}
			if err := c.writeClockAndPending(tx, name); err != nil {
				return err
			}
		}
		c.end.keyspaces = 0
		root := tx.Bucket(bucketKeyspaces)
		if err := root.ForEachBucket(func([]byte) error { c.end.keyspaces++; return nil }); err != nil {
			return err
		}
		return putPosition(tx.Bucket(bucketMeta), c.end)
	})
}

// update runs fn in a transaction, and retries while the disk is full. Retrying is safe
// because bbolt rolls back the failed transaction.
func (c *checkpoint) update(ctx context.Context, fn func(*bolt.Tx) error) error {
	for {
		err := c.tryUpdate(fn)
		if c.stuckTx || !errors.Is(wrapDiskFull(err), ErrFull) { // a stuck transaction is fatal even if the disk is full
			return err
		}
		c.onFull()
		if err := wait.Sleep(ctx, fullRetryInterval); err != nil {
			return err
		}
	}
}

// tryUpdate is like db.Update, but returns a DamageError if a page that was corrupted
// after Load causes a panic or memory fault. db.Update cannot be used: after a panic,
// it rebuilds the freelist in a separate goroutine, where a second panic could not be
// recovered. Tx.Rollback does not rebuild the freelist.
func (c *checkpoint) tryUpdate(fn func(*bolt.Tx) error) error {
	path := c.db.Path()
	var tx *bolt.Tx
	c.stuckTx = true // cleared once bbolt is known to have released its locks
	err := catchFaults(path, func() (err error) {
		tx, err = c.db.Begin(true)
		c.stuckTx = err == nil
		return err
	})
	if err != nil {
		return err
	}
	err = catchFaults(path, func() error {
		if err := fn(tx); err != nil {
			return err
		}
		failpoint.Hit("storage.checkpoint.before-commit")
		return commitTx(tx)
	})
	if err == nil {
		failpoint.Hit("storage.checkpoint.after-commit")
		c.stuckTx = false
		return nil
	}
	rollbackErr := catchFaults(path, tx.Rollback)
	if errors.Is(rollbackErr, bolterrors.ErrTxClosed) { // Commit has already rolled back
		rollbackErr = nil
	}
	c.stuckTx = rollbackErr != nil
	return errors.Join(err, rollbackErr)
}

// keyspaceBucket returns a keyspace's bucket and totals, creating the bucket if needed.
func keyspaceBucket(tx *bolt.Tx, name string) (*bolt.Bucket, totals, error) {
	root := tx.Bucket(bucketKeyspaces)
	if ks := root.Bucket([]byte(name)); ks != nil {
		t, ok := readTotals(ks, name)
		if !ok {
			return nil, t, &DamageError{File: tx.DB().Path(), Reason: "corrupt database file: the stored element counts of a keyspace fail their checksum"}
		}
		return ks, t, nil
	}
	ks, err := root.CreateBucket([]byte(name))
	if err != nil {
		return nil, totals{}, err
	}
	for _, b := range [][]byte{bucketCells, bucketClock, bucketPending} {
		if _, err := ks.CreateBucket(b); err != nil {
			return nil, totals{}, err
		}
	}
	return ks, totals{}, nil
}

// deleteKeyspace deletes a keyspace's bucket, if it exists, and decrements the keyspace
// count that Load expects.
func deleteKeyspace(tx *bolt.Tx, name string) error {
	err := tx.Bucket(bucketKeyspaces).DeleteBucket([]byte(name))
	if errors.Is(err, bolterrors.ErrBucketNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	p, err := readPosition(tx)
	if err != nil {
		return err
	}
	// Do not let the count become negative. It may already be 0, because it omits
	// keyspaces that an interrupted checkpoint created.
	p.keyspaces = max(p.keyspaces-1, 0)
	return putPosition(tx.Bucket(bucketMeta), p)
}

// writeCells writes the changes in one transaction.
func (c *checkpoint) writeCells(ctx context.Context, name string, changes []cellChange) error {
	if err := c.log.read(changes); err != nil {
		return err
	}
	c.written += uint64(len(changes))
	return c.update(ctx, func(tx *bolt.Tx) error {
		releaseMappedPages(tx) // scattered deletes would otherwise make the whole file resident
		ks, t, err := keyspaceBucket(tx, name)
		if err != nil {
			return err
		}
		cells := ks.Bucket(bucketCells)
		cells.FillPercent = denseFill
		p := bucketWriter{bucket: cells, cursor: cells.Cursor(), context: checksumContext(name, bucketCells), total: &t.cells}
		p.last, _ = p.cursor.Last()
		p.last = append([]byte{}, p.last...) // put skips its lookup for keys above last, but only if last is non-nil
		for _, ch := range changes {
			c.key = dotKey(c.key[:0], ch.dot)
			if ch.value == nil {
				err = p.remove(c.key)
			} else {
				err = p.put(c.key, ch.value)
			}
			if err != nil {
				return err
			}
		}
		return putTotals(ks, name, t)
	})
}

// writeClockAndPending writes the changes to a keyspace's vector clock and to its
// pending removals (deletions that arrived before the value that they delete).
func (c *checkpoint) writeClockAndPending(tx *bolt.Tx, name string) error {
	ks, t, err := keyspaceBucket(tx, name)
	if err != nil {
		return err
	}
	set := c.set.keyspaces[name]
	clock := ks.Bucket(bucketClock)
	p := bucketWriter{bucket: clock, cursor: clock.Cursor(), context: checksumContext(name, bucketClock), total: &t.clock}
	for _, inc := range slices.Sorted(maps.Keys(set.clock)) {
		en := set.clock[inc]
		c.key = incKey(c.key[:0], inc)
		if isZeroEntry(en) {
			err = p.remove(c.key)
		} else {
			c.enc.Reset(make([]byte, 4, 64))
			c.enc.Entry(inc, en)
			err = p.put(c.key, c.enc.Bytes())
		}
		if err != nil {
			return err
		}
	}
	pending := ks.Bucket(bucketPending)
	p = bucketWriter{bucket: pending, cursor: pending.Cursor(), context: checksumContext(name, bucketPending), total: &t.pending}
	for _, dot := range slices.SortedFunc(maps.Keys(set.pending), crdt.Dot.Compare) {
		c.key = dotKey(c.key[:0], dot)
		if set.pending[dot] {
			err = p.put(c.key, make([]byte, 4))
		} else {
			err = p.remove(c.key)
		}
		if err != nil {
			return err
		}
	}
	c.written += uint64(len(set.clock) + len(set.pending))
	return putTotals(ks, name, t)
}

func isZeroEntry(e crdt.Entry) bool {
	return e.Prefix == 0 && len(e.Islands) == 0 && !e.Closed && !e.Sealed
}

// A bucketWriter writes checksummed key-value pairs to one bucket and maintains the
// bucket's total.
type bucketWriter struct {
	bucket  *bolt.Bucket
	cursor  *bolt.Cursor
	context uint32
	total   *total
	last    []byte // upper bound on the bucket's keys; nil if unknown
}

// put stores value under key. The first 4 bytes of value are reserved for the checksum,
// and value must not be modified until the transaction ends.
func (p *bucketWriter) put(key, value []byte) error {
	if p.last != nil && bytes.Compare(key, p.last) > 0 {
		p.last = append(p.last[:0], key...) // the key must be new, so skip the lookup
	} else if k, old := p.cursor.Seek(key); bytes.Equal(k, key) {
		p.total.sub(elementHash(key, old))
	}
	putChecksum(p.context, key, value)
	p.total.add(elementHash(key, value))
	return p.bucket.Put(key, value)
}

// remove deletes key if it exists.
func (p *bucketWriter) remove(key []byte) error {
	k, old := p.cursor.Seek(key)
	if !bytes.Equal(k, key) {
		return nil
	}
	p.total.sub(elementHash(key, old))
	return p.cursor.Delete()
}
