package agent

import (
	"context"

	"github.com/meshkv/meshkv/node"
)

// Salvage is like [node.Salvage]. As root, it first switches to the user who owns dir, so that
// the agent can use the new files.
func Salvage(ctx context.Context, dir string) (node.SalvageReport, error) {
	if err := switchToDirOwner(dir); err != nil {
		return node.SalvageReport{}, err
	}
	return node.Salvage(ctx, dir)
}
