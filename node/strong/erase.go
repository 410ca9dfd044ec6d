package strong

import (
	"context"
	"fmt"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/machine"
)

// Erase is like replica.Replica.Erase, but first checks that all members support it, and returns
// the errors of package client.
func (s *Space) Erase(ctx context.Context, key string) (before *machine.View, compacted machine.Revision, err error) {
	if before, err = s.view(ctx, false); err != nil { // afterwards, the replica knows its group's members
		return nil, 0, err
	}
	if before.Status().Level < machine.FenceLevel && !s.mayRaise(machine.FenceLevel) {
		return nil, 0, fmt.Errorf("%w: erasing in a strong keyspace needs version 0.5 at every member, and nothing was erased", client.ErrNotUpgraded)
	}
	before, compacted, err = s.r.Erase(ctx, key)
	return before, compacted, clientError(err)
}
