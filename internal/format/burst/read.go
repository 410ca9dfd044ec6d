package burst

import (
	"context"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/reply"
)

// Read returns the page of changes that call selects, as an undo sees them. If the history has missed writes, Read
// adds the other keepers to call.Past, which the caller must use for the next pages too.
func Read(ctx context.Context, node client.Caller, call *client.Call) (client.Past, error) {
	page, err := reply.Document[client.Past](node.Call(ctx, call))
	if err != nil || len(page.OtherKeepers) == 0 {
		return page, err
	}
	call.Past.Moment, call.Past.OtherKeepers = client.Moment{At: page.At, Node: page.Node}, new(page.OtherKeepers)
	return reply.Document[client.Past](node.Call(ctx, call))
}
