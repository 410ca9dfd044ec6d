package commands

import (
	"context"
	"fmt"
	"io"

	"github.com/meshkv/meshkv/internal/cli/notes"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/cli/transfer"
)

// promiseUndo prints how to undo the writes that an undo or a rollback has made, and why that may not work.
func promiseUndo(ctx context.Context, w io.Writer, d *remote.Dialer, plan *transfer.Plan, promise string) {
	note := notes.Unconfirmed(promise)
	_ = d.Do(ctx, func(ctx context.Context, c remote.Node) error { // without a node, the promise stays unconfirmed
		note = notes.Undoable(ctx, c, plan.Name, plan.Prefix, plan.Began, promise)
		return nil
	})
	fmt.Fprintln(w, "meshkv: "+note)
}
