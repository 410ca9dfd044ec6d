package storage

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	bolt "go.etcd.io/bbolt"

	"github.com/meshkv/meshkv/internal/base/failpoint"
)

const (
	// minReclaimBytes is the smallest amount of disk space that is worth a compaction or
	// an early checkpoint.
	minReclaimBytes = 1 << 20
	// compactionRetryInterval is the delay after a compaction that could not complete.
	compactionRetryInterval = time.Minute
)

// A pageUsage is the total size of the used and of the free pages of the bbolt file.
type pageUsage struct{ used, free int64 }

// sparse reports whether the file should be compacted. Requiring half of the pages to be
// free ensures that a compaction never copies more bytes than it reclaims.
func (u pageUsage) sparse() bool { return u.free >= max(u.used, minReclaimBytes) }

// settle measures the page usage of db, and removes its pages from resident memory. The
// store calls it whenever it has finished using the file: nothing reads the file until the
// next checkpoint.
func settle(db *bolt.DB) (u pageUsage, err error) {
	st := db.Stats()
	err = catchFaults(db.Path(), func() error {
		return db.View(func(tx *bolt.Tx) error {
			u.free = int64(st.FreePageN+st.PendingPageN) * int64(db.Info().PageSize)
			u.used = tx.Size() - u.free
			releaseMappedPages(tx)
			return nil
		})
	})
	return u, err
}

// settleFile calls settle for the open bbolt file and updates s.pages. s.fileMu must be held.
func (s *disk) settleFile() (err error) {
	if s.pages, err = settle(s.db); errors.Is(err, ErrDamaged) { // bbolt panicked while starting the transaction
		s.mu.Lock()
		defer s.mu.Unlock()
		s.stuckTx = true
	}
	return err
}

// compactIfSparse compacts the bbolt file if that is due. It returns only the errors that
// leave the store unusable. After any other error, such as a full disk, the store keeps the
// old file and tries again later.
func (s *disk) compactIfSparse(ctx context.Context) error {
	s.fileMu.Lock()
	defer s.fileMu.Unlock()
	if !s.pages.sparse() || time.Now().Before(s.compactAfter) {
		return nil
	}
	_, fatal := s.tryCompact(ctx)
	return fatal
}

// tryCompact compacts the bbolt file. The result postponed is the reason why the store has kept the
// old file, and fatal is an error that leaves the store unusable. s.fileMu must be held.
func (s *disk) tryCompact(ctx context.Context) (postponed, fatal error) {
	if err := s.failure(); err != nil { // a failed store may have a stuck transaction, which would block the copy
		return nil, err
	}
	before, start := s.pages, time.Now()
	err := errors.Join(s.compact(ctx), removeNewCellFile(s.dir))
	if errors.Is(err, ErrDamaged) || errors.Is(err, ErrFailed) || ctx.Err() != nil {
		return nil, err
	}
	if err == nil {
		s.log.Info("compacted the database file", "bytes_before", before.used+before.free, "bytes_after", s.pages.used+s.pages.free, "took", time.Since(start))
		return nil, nil
	}
	s.compactAfter = time.Now().Add(compactionRetryInterval)
	s.log.Warn("cannot compact the database file; will retry", "dir", s.dir, "reclaimable_bytes", before.free, "err", err)
	return err, s.settleFile()
}

// compact replaces the bbolt file with a copy that has no free pages. s.fileMu must be
// held. Commits continue in the meantime, because they write only to the log.
func (s *disk) compact(ctx context.Context) error {
	// Replacing a link would move the data to another disk, and leave the old file behind.
	if target, err := os.Readlink(filepath.Join(s.dir, cellFileName)); err == nil {
		return fmt.Errorf("%s is a symbolic link to %s; link the whole data directory instead", cellFileName, target)
	}
	// The copy may take only half of the free space, so that the log can keep growing.
	if free, size := s.space(s.dir); size > 0 && free < 2*s.pages.used {
		return fmt.Errorf("%w: the compaction requires %d bytes of free space, but only %d are available", ErrFull, 2*s.pages.used, free)
	}
	dst, err := createNewCellFile(s.dir)
	if err != nil {
		return err
	}
	defer dst.Close() // does nothing after the Close below
	c := &compaction{src: s.db, dst: dst, pause: s.compactionPause()}
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.stuckTx = s.stuckTx || c.stuckTx
	}()
	if err := c.copyRoot(ctx, bucketKeyspaces); err != nil {
		return err
	}
	// Copy the meta bucket last. A commit may have raised the format version in the
	// meantime, and swapMu keeps it from doing so now. The order also ensures that Load
	// rejects the file if bbolt falls back to an earlier, incomplete transaction.
	s.swapMu.Lock()
	defer s.swapMu.Unlock()
	if err := c.copyRoot(ctx, bucketMeta); err != nil {
		return err
	}
	if err := dst.Close(); err != nil {
		return err
	}
	return s.swapCellFile()
}

// compactionPause returns the function that throttles a compaction. The function aborts
// the compaction before it can block commits, either by taking the last free space or by
// delaying the next checkpoint for too long.
func (s *disk) compactionPause() func(context.Context) error {
	before := s.Stats()
	p := &throttle{store: s, start: before.LogBytes, since: time.Now()}
	return func(ctx context.Context) error {
		switch now := s.Stats(); {
		case now.RefusedCommits > before.RefusedCommits:
			return ErrFull
		case now.LogBytes >= s.opts.MaxLogBytes/2:
			return errors.New("the write-ahead log has grown so much that a checkpoint must run first")
		}
		return p.pause(ctx)
	}
}

// swapCellFile replaces the bbolt file with the complete copy that has the temporary name.
// The two files have the same content, so a crash may leave either. s.fileMu and s.swapMu
// must be held.
func (s *disk) swapCellFile() error {
	if err := s.failure(); err != nil {
		return err
	}
	if err := s.db.Close(); err != nil { // Windows cannot replace an open file
		return fmt.Errorf("%w: %w", ErrFailed, err)
	}
	failpoint.Hit("storage.compaction.before-rename")
	renameErr := os.Rename(filepath.Join(s.dir, newCellFileName), filepath.Join(s.dir, cellFileName))
	failpoint.Hit("storage.compaction.after-rename")
	// The rename must be durable before a checkpoint writes to the new file and deletes
	// log segments. Otherwise a power loss could restore the old file without its log.
	if err := s.opts.Files.SyncDir(s.dir); err != nil {
		return fmt.Errorf("%w: %w", ErrFailed, err)
	}
	db, pages, err := openForCheckpoints(s.dir) // the old file, if the rename failed
	if err != nil {
		return fmt.Errorf("%w: %w", ErrFailed, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.db, s.pages = db, pages
	s.updateDataSize()
	if renameErr == nil {
		s.updateStats(func(st *Stats) { st.Compactions++ })
	}
	return renameErr
}
