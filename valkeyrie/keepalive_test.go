package meshkv

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/meshkv/meshkv/client"
)

// A failingStrong is a strong keyspace whose Get returns err.
type failingStrong struct {
	client.Strong
	err error
}

func (f failingStrong) Get(context.Context, string, *client.GetOptions) (client.Entry, error) {
	return client.Entry{}, f.err
}

// A keeper that gave up at such a node would not restore its key after the next lost session.
func TestKeeperWaitsWhileKeyspaceMayExist(t *testing.T) {
	keeperAt := func(err error) *keeper { return &keeper{store: &Store{strong: failingStrong{err: err}}, key: "k"} }
	version := client.Version{Seq: 2}
	if !keeperAt(client.ErrNotFound).isGone(t.Context(), version) {
		t.Error("a deleted key does not count as gone")
	}
	k := keeperAt(fmt.Errorf("%w: %w", client.ErrJoining, client.ErrNotFound))
	if k.isGone(t.Context(), version) {
		t.Fatal("the key counts as gone at a node that cannot tell whether its keyspace exists")
	}
	if _, _, err := k.tryRestore(t.Context(), version, false); !errors.Is(err, client.ErrJoining) {
		t.Errorf("tryRestore: got %v, want ErrJoining", err)
	}
}
