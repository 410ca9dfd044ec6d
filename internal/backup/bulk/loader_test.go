package bulk

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/meshkv/meshkv/client"
)

// Load returns the error that stopped it, not the cancellations that followed.
func TestLoaderReturnsFirstError(t *testing.T) {
	const total = 3 * maxChunksInFlight
	chunks := func(yield func([]client.Change, error) bool) {
		for i := range total {
			if !yield([]client.Change{{Verb: client.VerbPut, Key: fmt.Sprintf("%03d", i)}}, nil) {
				return
			}
		}
	}
	target := stubTarget(func(ctx context.Context, key string) error {
		if key == "000" {
			return client.ErrFull
		}
		<-ctx.Done()
		return ctx.Err()
	})
	if _, err := target.Load(t.Context(), chunks, total); !errors.Is(err, client.ErrFull) {
		t.Errorf("got %v, want %v", err, client.ErrFull)
	}
}
