package commands

import (
	"context"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/internal/cli/notes"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/cli/transfer"
)

// promiseUndo prints how to undo the writes that an undo or a rollback has made since began, or why that
// will not work.
func (a *app) promiseUndo(ctx context.Context, plan *transfer.Plan, began time.Time, promise string) {
	note := notes.Unconfirmed(promise)
	_ = a.withNode(ctx, func(ctx context.Context, c remote.Node) error { // without a node, the promise stays unconfirmed
		note = notes.Undoable(ctx, c, plan.Name, plan.Prefix, began, promise)
		return nil
	})
	fmt.Fprintln(a.stderr, "meshkv: "+note)
}
