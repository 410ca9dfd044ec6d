package replica

import (
	"bytes"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/consensus/calls"
	"github.com/meshkv/meshkv/consensus/group"
)

func newMarker(t *testing.T) []byte {
	t.Helper()
	marker, err := NewMarker()
	if err != nil {
		t.Fatal(err)
	}
	return marker
}

// Digest describes the state at the marker, even if later commands are applied before
// it is called.
func TestDigestAtMarker(t *testing.T) {
	marker := newMarker(t)
	if bytes.Equal(marker, newMarker(t)) {
		t.Fatal("two markers are the same")
	}
	digest := func(later string) uint64 {
		r := &Replica{state: newState(0)}
		r.ExpectMarker(marker)
		r.state.Apply(1, appendCommand(appendCommand(nil, encoded(t, put("key", []byte("v")))), marker))
		r.state.Apply(2, appendCommand(nil, encoded(t, put("key", []byte(later)))))
		got, revision, err := r.Digest(t.Context(), marker)
		if err != nil || revision != 2 {
			t.Fatalf("got revision %d, %v", revision, err)
		}
		if len(r.state.markers) > 0 {
			t.Error("the marker was retained after Digest")
		}
		return got
	}
	if a, b := digest("x"), digest("y"); a != b {
		t.Errorf("digests %x and %x of the same state", a, b)
	}
}

// A replica that restores a snapshot stops waiting for markers that the snapshot may
// include.
func TestMarkerInSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		marker := newMarker(t)
		from, r := newState(0), &Replica{state: newState(0)}
		r.ExpectMarker(marker)
		from.Apply(1, appendCommand(nil, marker))
		var snapshot bytes.Buffer
		if err := from.view().Snapshot(&snapshot); err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		waited := make(chan error, 1)
		go func() {
			_, _, err := r.Digest(t.Context(), marker)
			waited <- err
		}()
		synctest.Wait()
		if err := r.state.Restore(&snapshot); err != nil {
			t.Fatal(err)
		}
		if err := <-waited; !errors.Is(err, group.ErrNotApplied) || time.Since(began) > 0 {
			t.Errorf("got %v after %s, want ErrNotApplied at once", err, time.Since(began))
		}
	})
}

// The state captured at a marker expires if Digest is never called.
func TestMarkerIsForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		marker := newMarker(t)
		r := &Replica{state: newState(0)}
		r.ExpectMarker(marker)
		r.state.Apply(1, appendCommand(nil, marker))
		synctest.Sleep(markerTTL)
		if _, _, err := r.Digest(t.Context(), marker); !errors.Is(err, group.ErrNotApplied) {
			t.Errorf("got %v, want ErrNotApplied", err)
		}
	})
}

// Mark does not retry after an unknown outcome, because replicas could capture their
// states at different copies of the marker.
func TestMarkerIsNotRetried(t *testing.T) {
	run(t, 3, func(t *testing.T, r *testCluster) {
		given := 0
		r.intercept(func(_ *member, kind calls.Kind, deliver func() ([]byte, error)) ([]byte, error) {
			reply, err := deliver()
			if kind == CallPropose {
				given++
				return nil, calls.ErrLost
			}
			return reply, err
		})
		follower := r.followers(r.leader())[0]
		if err := follower.Mark(t.Context(), newMarker(t)); !errors.Is(err, group.ErrUnknownOutcome) || given != 1 {
			t.Errorf("got %v after %d attempts, want ErrUnknownOutcome after one", err, given)
		}
	})
}
