package describe

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
)

// An unlistablePool is a keyspace with one pool, whose blocks cannot be listed because of err.
type unlistablePool struct {
	client.Caller
	err error
}

func (p unlistablePool) Call(_ context.Context, c *client.Call) (client.Reply, error) {
	switch {
	case c.Strong.Kind == client.CallListPool:
		return client.Reply{}, p.err
	case c.Strong.Name == "":
		return client.Reply{Document: client.StrongReply{Keys: []string{"ports"}}}, nil
	}
	return client.Reply{Document: client.StrongReply{}}, nil
}

func TestPoolsSkipsOnlyTheBlocksOfRemovedPool(t *testing.T) {
	mayExist := fmt.Errorf("%w: %w", client.ErrJoining, client.ErrNoKeyspace)
	for listErr, want := range map[error]error{client.ErrNotFound: nil, mayExist: client.ErrJoining} {
		conn := &bulk.Conn{Caller: unlistablePool{err: listErr}}
		if _, err := Pools(t.Context(), conn, "ipam", false, func(Pool) error { return nil }); !errors.Is(err, want) {
			t.Errorf("after the listing failed with %q: got %v, want %v", listErr, err, want)
		}
	}
}
