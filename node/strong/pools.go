package strong

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/machine"
)

// nextPool executes client.CallNextPool, which returns the allocation pool whose name
// follows c.Name.
func (s *Space) nextPool(ctx context.Context, c *client.StrongCall) (client.StrongReply, error) {
	view, err := s.view(ctx, c.Local)
	if err != nil {
		return client.StrongReply{}, err
	}
	reply := client.StrongReply{Revision: uint64(view.Status().Revision), Token: client.FencingToken(view.HighWater())}
	if p := view.PoolAfter(c.Name); p != nil {
		reply.Keys, reply.First, reply.Size = []string{p.Name}, p.First, p.Last-p.First
	}
	return reply, nil
}

// loadPool executes client.CallLoadPool, which restores an allocation pool and its
// blocks from a backup.
func (s *Space) loadPool(ctx context.Context, c *client.StrongCall, q machine.Request) (client.StrongReply, error) {
	if err := checkName(c.Name); err != nil {
		return client.StrongReply{}, err
	}
	var blocks []client.SavedBlock
	if err := json.Unmarshal(c.Value, &blocks); err != nil {
		return client.StrongReply{}, fmt.Errorf("%w: cannot parse the saved blocks of pool %s: %w", client.ErrBadRequest, c.Name, err)
	}
	load := &machine.LoadPool{Pool: machine.Pool{Name: c.Name, First: c.First, Last: c.Last}}
	for _, b := range blocks {
		load.Blocks = append(load.Blocks, machine.Allocation{First: b.First, Size: b.Size, Token: machine.Token(b.Token), Label: string(b.Label)})
	}
	d, err := s.r.Do(ctx, load, q)
	if err == nil {
		err = d.Err
	}
	if errors.Is(err, machine.ErrLevel) || errors.Is(err, machine.ErrNotHeld) {
		return client.StrongReply{}, fmt.Errorf("%w: the restored pool could reuse old allocation tokens; start a new epoch above the allocation tokens of pool %s before loading it (see Client.StartEpoch)", client.ErrConflict, c.Name)
	}
	return client.StrongReply{Revision: uint64(d.Revision)}, clientError(err)
}
