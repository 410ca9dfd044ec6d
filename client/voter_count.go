package client

import "context"

// SetVoters sets the number of voters of a strong keyspace to 1, 3 or 5. The change
// also applies to the keyspaces that share its Raft log ([StrongInfo.Beside]). The name
// "_system" selects the group that stores the placement table.
//
// SetVoters returns when the change is complete. If it returns ErrTimeout, the change
// continues in the background. It fails with ErrConflict if there are too few servers,
// with ErrNoQuorum if the keyspace has no leader, and with ErrBadRequest if a server
// runs too old a version.
func (c *Client) SetVoters(ctx context.Context, keyspace string, voters int) error {
	return c.do(ctx, &Call{Op: OpSetVoters, Keyspace: keyspace, Spec: &KeyspaceSpec{Voters: voters}})
}
