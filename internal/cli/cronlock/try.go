package cronlock

import (
	"context"
	"errors"
	"fmt"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/reply"
)

// ErrBusy means that a lock could not be acquired without waiting.
var ErrBusy = fmt.Errorf("%w: another client holds it or waits for it", client.ErrConflict)

// WithoutWaiting returns a handle for a strong keyspace on which every kind of lock request fails
// with ErrBusy instead of waiting. The caller must close it.
func WithoutWaiting(node client.Caller, ks client.Keyspace) client.StrongHandle {
	return client.NewStrong(tryCaller{node}, ks)
}

type tryCaller struct{ node client.Caller }

func (t tryCaller) StrongCall(ctx context.Context, keyspace string, c *client.StrongCall) (client.StrongReply, error) {
	call := *c
	if call.Kind == client.CallAcquire {
		call.Try, call.Wait = true, 0
	}
	r, err := reply.Document[client.StrongReply](t.node.Call(ctx, &client.Call{Op: client.OpStrong, Keyspace: keyspace, Strong: &call}))
	if call.Try && errors.Is(err, client.ErrConflict) {
		err = ErrBusy
	}
	return r, err
}
