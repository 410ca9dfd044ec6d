package op

import (
	"context"
	"errors"
)

// ErrWouldBlock is returned by a non-blocking Get that the node cannot answer from memory.
// Nothing was executed. The endpoint repeats the call with an ordinary context. If the Get is
// a linearizable read of a local Raft replica, the reply's Document is that replica, which can
// serve several Gets from one view.
var ErrWouldBlock = errors.New("read would block")

// NonBlocking is the context for a Get that must be answered from memory or fail at
// once with [ErrWouldBlock], much like a read from a descriptor with O_NONBLOCK. A
// server can make such a call directly on the goroutine that reads a connection,
// without setting up a timeout.
//
// Only this exact value has that effect. A context derived from it is an ordinary
// context.
var NonBlocking context.Context = &nonBlocking{context.Background()}

type nonBlocking struct{ context.Context }

// IsNonBlocking reports whether ctx is [NonBlocking].
func IsNonBlocking(ctx context.Context) bool {
	_, ok := ctx.(*nonBlocking)
	return ok
}
