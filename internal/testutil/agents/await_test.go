package agents

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"
)

// The error of a check that the timeout interrupts must not hide the real cause.
func TestAwaitKeepsTheCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		polls := 0
		err := Await(t.Context(), time.Minute, "a reply", func(ctx context.Context) error {
			if polls++; polls < 3 {
				return io.EOF
			}
			<-ctx.Done()
			return ctx.Err()
		})
		if !errors.Is(err, io.EOF) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want both the timeout and EOF", err)
		}
	})
}

func TestCheckSynced(t *testing.T) {
	status := []byte(`{"keyspaces": [{"name": "synced"}, {"name": "joining", "joining": true}]}`)
	for keyspace, want := range map[string]bool{"synced": true, "joining": false, "absent": false} {
		if err := CheckSynced(status, "synced", keyspace); (err == nil) != want {
			t.Errorf("%s: got %v, want synced = %v", keyspace, err, want)
		}
	}
}
