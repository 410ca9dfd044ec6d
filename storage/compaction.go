package storage

import (
	"context"
	"errors"

	"github.com/meshkv/meshkv/internal/base/failpoint"
	bolt "go.etcd.io/bbolt"
)

// A compaction copies the bbolt file into a new one that has no free pages. It copies the
// stored checksums and totals unchanged, so Load still detects earlier corruption.
//
// Unlike bolt.Compact, a compaction can be throttled and canceled between transactions.
type compaction struct {
	src, dst *bolt.DB
	pause    func(context.Context) error // called between two transactions of dst
	stuckTx  bool                        // a transaction of src failed to start, so closing src would block forever

	tx      *bolt.Tx // the open transaction of dst
	txPairs int      // pairs written in tx
	txBytes int      // size of those pairs
	left    int64    // upper bound on the bytes that remain to be copied
}

// copyRoot copies the top-level bucket with the given name, including its nested buckets.
func (c *compaction) copyRoot(ctx context.Context, name []byte) (err error) {
	if c.tx, err = c.dst.Begin(true); err != nil {
		return err
	}
	defer func() { _ = c.tx.Rollback() }() // does nothing after Commit
	began := false
	err = catchFaults(c.src.Path(), func() error {
		return c.src.View(func(tx *bolt.Tx) error {
			began, c.left = true, tx.Size()
			if _, err := c.tx.CreateBucket(name); err != nil {
				return err
			}
			if err := c.copyBucket(ctx, tx.Bucket(name), [][]byte{name}); err != nil {
				return err
			}
			return c.commit() // inside View, because c.tx refers to values in the mapping of src
		})
	})
	c.stuckTx = !began && errors.Is(err, ErrDamaged)
	return err
}

// copyBucket copies the content of from into the bucket of dst at the given path.
func (c *compaction) copyBucket(ctx context.Context, from *bolt.Bucket, path [][]byte) error {
	if from == nil || len(path) > maxPageDepth {
		return &DamageError{File: c.src.Path(), Reason: "corrupt database file: a bucket is missing or contains itself"}
	}
	return from.ForEach(func(k, v []byte) error {
		if c.left -= int64(pageElementSize + len(k) + len(v)); c.left < 0 { // a damaged branch page can cause an endless walk
			return &DamageError{File: c.src.Path(), Reason: "corrupt database file: its buckets hold more data than fits in the file"}
		}
		if c.txPairs >= maxTxChanges || c.txBytes >= maxTxBytes {
			if err := c.nextTx(ctx); err != nil {
				return err
			}
		}
		c.txPairs++
		c.txBytes += len(k) + len(v)
		to := c.bucket(path)
		if v != nil {
			return to.Put(k, v)
		}
		if _, err := to.CreateBucket(k); err != nil {
			return err
		}
		return c.copyBucket(ctx, from.Bucket(k), append(path, k))
	})
}

// bucket returns the bucket at the given path in the open transaction of dst.
func (c *compaction) bucket(path [][]byte) *bolt.Bucket {
	b := c.tx.Bucket(path[0])
	for _, name := range path[1:] {
		b = b.Bucket(name)
	}
	b.FillPercent = denseFill
	return b
}

func (c *compaction) commit() error {
	c.txPairs, c.txBytes = 0, 0
	failpoint.Hit("storage.compaction.before-commit")
	return commitTx(c.tx)
}

// nextTx commits the open transaction of dst, pauses, and starts another.
func (c *compaction) nextTx(ctx context.Context) error {
	if err := c.commit(); err != nil {
		return err
	}
	if err := c.pause(ctx); err != nil {
		return err
	}
	tx, err := c.dst.Begin(true)
	if err == nil {
		c.tx = tx
	}
	return err
}
