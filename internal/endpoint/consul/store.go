package consul

import (
	"context"
	"fmt"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/program"
)

// callStrong executes one call on the strong keyspace, with the client's permissions.
func (r *request) callStrong(ctx context.Context, c *client.StrongCall) (client.StrongReply, error) {
	return r.server.keyspace.Call(ctx, r.api, c)
}

// runProgram executes steps atomically. If they only read, local permits a stale result.
func (r *request) runProgram(local bool, steps ...program.Step) (client.StrongReply, error) {
	p := &program.Program{Steps: steps}
	reply, err := r.callStrong(r.ctx, &client.StrongCall{Kind: client.CallProgram, Program: p, Local: local && !p.Writes()})
	for _, result := range reply.Outcome.Results {
		if result.Status == program.NotOwner {
			return reply, fmt.Errorf("%w: the session belongs to another client; create a session with your own token", client.ErrDenied)
		}
	}
	return reply, err
}
