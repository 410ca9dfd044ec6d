package replica

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/machine"
)

// A marker is a no-op command that is used to compare replicas while writes continue:
// each replica captures its state when it applies the marker. It is encoded as a
// command that every version understands.

const (
	// maxMarkers limits how many replica comparisons can be pending at once. Beyond the
	// limit, a new marker evicts an arbitrary older one.
	maxMarkers = 4
	// markerTTL is how long a replica retains a marker, and the state captured at it,
	// if Digest is not called.
	markerTTL = 5 * time.Minute
)

// A markerState holds the state that a replica captures for a comparison with other
// replicas, when it applies the no-op marker command.
type markerState struct {
	expiry *time.Timer   // forgets the marker after markerTTL
	done   chan struct{} // closed when the marker is applied or abandoned
	view   *machine.View // nil until the marker is applied
}

// NewMarker returns a no-op command at which replicas can be compared. A random
// timestamp makes it unique, and has no other effect.
func NewMarker() ([]byte, error) {
	return (&machine.Command{Wall: rand.Int64N(1 << 46), Body: &machine.Compact{}}).AppendBinary(nil)
}

// ExpectMarker makes this replica capture its state when it applies marker, a no-op
// command from NewMarker. Digest then returns the hash of that state. ExpectMarker does
// not block.
func (r *Replica) ExpectMarker(marker []byte) {
	s := r.state
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.markers == nil {
		s.markers = make(map[string]*markerState)
	}
	for old := range s.markers {
		if len(s.markers) < maxMarkers {
			break
		}
		s.forgetMarker(old)
	}
	key := string(marker)
	s.markers[key] = &markerState{done: make(chan struct{}), expiry: time.AfterFunc(markerTTL, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.forgetMarker(key)
	})}
}

// Mark appends marker to the log. Call it after ExpectMarker on all replicas that are
// to be compared.
//
// Mark returns group.ErrUnknownOutcome instead of retrying, because a retry could
// append the marker twice. A replica that skipped the first copy by installing a
// snapshot would capture its state at the second copy, and wrongly appear to differ.
func (r *Replica) Mark(ctx context.Context, marker []byte) error {
	return r.retryAtLeader(ctx, func(leaderCtx context.Context, leader string) error {
		_, err := r.attempt(ctx, leaderCtx, leader, nil, marker)
		if errors.Is(err, group.ErrUnknownOutcome) {
			return permanentError{err}
		}
		return err
	})
}

// Digest waits until this replica has applied marker, and returns the digest and
// revision of the state at that point. It fails if the replica may have skipped the
// marker by installing a snapshot.
func (r *Replica) Digest(ctx context.Context, marker []byte) (digest uint64, revision machine.Revision, err error) {
	s := r.state
	s.mu.Lock()
	m := s.markers[string(marker)]
	s.mu.Unlock()
	if m == nil {
		return 0, 0, fmt.Errorf("%w: cannot compare this replica with the others: it was not told about the consistency check, or the check has expired", group.ErrNotApplied)
	}
	select {
	case <-m.done:
	case <-s.done:
		return 0, 0, s.err()
	case <-ctx.Done():
		return 0, 0, context.Cause(ctx)
	}
	s.mu.Lock()
	s.forgetMarker(string(marker))
	s.mu.Unlock()
	if m.view == nil {
		return 0, 0, fmt.Errorf("%w: this replica missed the consistency check, because it installed a snapshot or too many newer checks started", group.ErrNotApplied)
	}
	return m.view.Digest(), m.view.Status().Revision, nil
}

// captureIfMarker captures the state for a replica comparison, if cmd was passed to
// ExpectMarker. The caller must hold mu.
func (s *state) captureIfMarker(cmd []byte) {
	_, cmd = machine.CutStamp(cmd)
	if m := s.markers[string(cmd)]; m != nil && m.view == nil {
		m.view = s.machine.View()
		close(m.done)
	}
}

// abandonMarkers cancels the replica comparisons whose marker command has not been
// applied yet. It is called after restoring a snapshot, which may have skipped those
// commands. The caller must hold mu.
func (s *state) abandonMarkers() {
	for key, m := range s.markers {
		if m.view == nil {
			s.forgetMarker(key)
		}
	}
}

// forgetMarker removes a marker, and releases a Digest call that waits for it. The
// caller must hold mu.
func (s *state) forgetMarker(key string) {
	m := s.markers[key]
	if m == nil {
		return
	}
	delete(s.markers, key)
	m.expiry.Stop()
	if m.view == nil {
		close(m.done)
	}
}
