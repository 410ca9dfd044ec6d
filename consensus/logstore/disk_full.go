package logstore

import (
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/meshkv/meshkv/internal/base/oserr"
	"github.com/meshkv/meshkv/storage"
)

const (
	// reservedBytes is the space at the end of a segment that ordinary commands may not
	// use until the next segment exists. It keeps elections and deletions working on a
	// full disk. The reserve is at most an eighth of the segment. An election writes
	// about 200 bytes.
	reservedBytes = 256 << 10
	// maxEssentialBytes is the largest append of Raft's internal entries that may use
	// the reserved space.
	maxEssentialBytes = 4 << 10
	// diskFullRetryDelay is the delay before an operation that hit a full disk is
	// retried.
	diskFullRetryDelay = time.Second
)

// wrapIfFull makes err match storage.ErrFull if the disk is full or the disk quota is
// exhausted.
func wrapIfFull(err error) error {
	if oserr.DiskFull(err) {
		return fmt.Errorf("%w: %w", storage.ErrFull, err)
	}
	return err
}

// isEssential reports whether c may use a segment's reserved space. That applies to
// terms and votes, to the entries that start a term or change the configuration, and to
// changes that free space.
func isEssential(c change) bool {
	switch c := c.(type) {
	case *appendChange:
		for _, log := range c.logs {
			if log.Type == raft.LogCommand {
				return false
			}
		}
		return c.size() <= maxEssentialBytes
	case *moveChange:
		return len(c.entries) == 0
	}
	return true
}

// admit makes space for a batch and returns the requests that fit. On a full disk, it
// rejects requests with storage.ErrFull. Essential requests, such as votes, may use
// reserved space and are rejected last.
//
// If the batch starts a new segment, the result named state is the checkpoint record
// that must be written first.
func (s *Store) admit(batch []*request) (admitted []*request, state []byte, err error) {
	for len(batch) > 0 {
		bytes, reserve := int64(frameHeadBytes), int64(0)
		var essential, others []*request
		for _, r := range batch {
			bytes += r.change.size()
			if isEssential(r.change) {
				essential = append(essential, r)
			} else {
				others = append(others, r)
				reserve = min(reservedBytes, s.current.size/8)
			}
		}
		state, err = s.ensureSpace(bytes, reserve)
		if !errors.Is(err, storage.ErrFull) {
			return batch, state, err
		}
		if len(others) == 0 {
			others, essential = essential, nil
		}
		reject(others, err)
		batch = essential
	}
	return nil, nil, nil
}

func reject(batch []*request, err error) {
	for _, r := range batch {
		r.err = err
	}
}

// revert resets the writer's state to the last commit, after a commit failed on a full
// disk.
func (s *Store) revert(next uint32) {
	s.nextGroup = next
	clear(s.byName)
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, g := range s.byNumber {
		g.removing = false
		g.next.bounds, g.next.stable = g.bounds, g.stable
		s.byName[g.next.name] = g
	}
}

// awaitNext waits until the next segment is in s.spare, which can take as long as
// filling a segment with zeros. It returns storage.ErrFull if the disk has no space for
// it.
func (s *Store) awaitNext() error {
	if s.spare != nil {
		return nil
	}
	s.requestSegment()
	select {
	case m := <-s.segmentReady:
		s.spare = m.segment
		return m.err
	case err := <-s.segmentErr:
		return err
	}
}

// waitAfterFull sleeps for diskFullRetryDelay. Meanwhile it passes err, if not nil, to
// any writer that waits for the next segment. It returns false if the store has
// stopped.
func (s *Store) waitAfterFull(err error) bool {
	errs := s.segmentErr
	if err == nil {
		errs = nil
	}
	timer := time.NewTimer(diskFullRetryDelay)
	defer timer.Stop()
	for {
		select {
		case errs <- err:
		case <-timer.C:
			return true
		case <-s.stopped:
			return false
		}
	}
}

// Full reports whether the disk has no space for the next segment and the current one
// is nearly full, so that writes may soon be rejected.
func (g *Group) Full() bool { return g.store.diskFull.Load() && g.store.nearlyFull.Load() }
