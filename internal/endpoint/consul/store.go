package consul

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/program"
)

// quorumTimeout is how long a call waits for a quorum, as in Consul.
const quorumTimeout = 7 * time.Second

// A store is the strong keyspace, accessed through one caller.
type store struct {
	caller   client.StrongCaller
	node     Node
	keyspace string
}

// call executes one call, and creates the keyspace if it does not exist. The creation
// needs no permission, because the operator asked for the keyspace by enabling the endpoint.
func (s store) call(ctx context.Context, c *client.StrongCall) (client.StrongReply, error) {
	reply, err := s.callExisting(ctx, c)
	if !errors.Is(err, client.ErrNoKeyspace) {
		return reply, err
	}
	limited, cancel := context.WithTimeout(ctx, quorumTimeout)
	defer cancel()
	if err := s.node.CreateKeyspace(limited, client.KeyspaceSpec{Name: s.keyspace, Mode: string(client.ModeStrong)}); err != nil {
		// Not %w: whatever happened to the creation, the client's call was not applied.
		return reply, fmt.Errorf("create the strong keyspace %s for Consul's keys and sessions: %v", s.keyspace, err)
	}
	return s.callExisting(ctx, c)
}

// callExisting is like call, but fails with client.ErrNoKeyspace if the keyspace does
// not exist.
func (s store) callExisting(ctx context.Context, c *client.StrongCall) (client.StrongReply, error) {
	ctx, cancel := context.WithTimeout(ctx, quorumTimeout+time.Duration(c.Wait)*time.Millisecond)
	defer cancel()
	reply, err := s.caller.StrongCall(ctx, s.keyspace, c)
	if errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, client.ErrNoQuorum) {
		err = fmt.Errorf("no quorum of the servers responded in time: %w", err)
	}
	return reply, err
}

// run executes steps atomically. If they only read, local permits a stale result.
func (s store) run(ctx context.Context, local bool, steps ...program.Step) (client.StrongReply, error) {
	p := &program.Program{Steps: steps}
	reply, err := s.call(ctx, &client.StrongCall{Kind: client.CallProgram, Program: p, Local: local && !p.Writes()})
	for _, result := range reply.Outcome.Results {
		if result.Status == program.NotOwner {
			return reply, fmt.Errorf("%w: the session belongs to another client; create a session with your own token", client.ErrDenied)
		}
	}
	return reply, err
}

// sleep waits for d, or returns an error when ctx is done.
func sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
