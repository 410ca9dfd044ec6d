package consul

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/program"
)

// callStrong executes one call on the strong keyspace, with the client's permissions.
func (r *request) callStrong(ctx context.Context, c *client.StrongCall) (client.StrongReply, error) {
	return r.server.keyspace.Call(ctx, r.api, c)
}

// authorize checks the permissions that callStrong would check.
func (r *request) authorize(c *client.StrongCall) error {
	return r.api.Authorize(r.ctx, &client.Call{Op: client.OpStrong, Keyspace: r.server.opts.Keyspace, Strong: c})
}

func (r *request) authorizeSteps(steps ...program.Step) error {
	return r.authorize(&client.StrongCall{Kind: client.CallProgram, Program: &program.Program{Steps: steps}})
}

// runProgram executes steps atomically. If they only read, local permits a stale result.
func (r *request) runProgram(local bool, steps ...program.Step) (client.StrongReply, error) {
	p := &program.Program{Steps: steps}
	reply, err := r.callStrong(r.ctx, &client.StrongCall{Kind: client.CallProgram, Program: p, Local: local && !p.Writes()})
	if errors.Is(err, client.ErrFrozen) {
		if slices.ContainsFunc(steps, func(s program.Step) bool { return strings.HasPrefix(s.Key, program.FenceKey) }) {
			return reply, badRequestf("while the prefix P is in an eventual keyspace, the key %sP is reserved", program.FenceKey)
		}
		return reply, fmt.Errorf(`%w, and are read-only meanwhile; if this lasts, repeat the "meshkv keyspace set --consul-prefix" that was interrupted`, errMoving)
	}
	for _, result := range reply.Outcome.Results {
		if result.Status == program.NotOwner {
			return reply, fmt.Errorf("%w: the session belongs to another client; create a session with your own access token", client.ErrDenied)
		}
	}
	return reply, err
}
