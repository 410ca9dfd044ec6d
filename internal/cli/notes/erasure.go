package notes

import (
	"context"
	"fmt"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/format/reply"
)

// Unerased returns the notes for turning the history of a keyspace off: one for each other place that
// may have its past values.
func Unerased(ctx context.Context, c client.Caller, keyspace string) (all []string) {
	ctx, cancel := limit(ctx)
	defer cancel()
	e, err := reply.Document[client.Erasure](c.Call(ctx, &client.Call{Op: client.OpErasure, Keyspace: keyspace}))
	if err != nil { // in a secured cluster, only servers answer
		return []string{fmt.Sprintf("removed keyspaces named %s and copies in other keyspaces are NOT erased; on a server, 'meshkv erase %[1]s --status' names them", keyspace)}
	}
	for _, c := range e.Copies {
		all = append(all, display.ErasureCopy(c))
	}
	return all
}
