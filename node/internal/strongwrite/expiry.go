package strongwrite

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/program"
)

// ChangesExpiry reports whether c is an Update that only changes when keys expire. Strong
// keyspaces support no other Update.
func ChangesExpiry(c *client.Call) bool {
	return c.Op == client.OpUpdate && len(c.Steps) > 0 && !slices.ContainsFunc(c.Steps, func(s client.Change) bool {
		return s.Verb != client.VerbExpire && s.Verb != client.VerbPersist
	})
}

// Millis converts a TTL that is not negative to milliseconds. It rounds up, so that the TTL
// never ends early.
func Millis(ttl time.Duration) uint64 {
	return (uint64(ttl) + uint64(time.Millisecond) - 1) / uint64(time.Millisecond)
}

// changeExpiry executes a call for which ChangesExpiry is true. As in an eventual keyspace, the
// version is zero if none of the keys exists.
func changeExpiry(ctx context.Context, exec Executor, c *client.Call, o Options) (reply client.Reply, err error) {
	put := client.PutOptions{Acks: cmp.Or(c.Update, &client.UpdateOptions{}).Acks} // strong keyspaces reject acks on every write
	if err := cmp.Or(client.CheckChanges(c.Steps), put.Check(client.ModeStrong)); err != nil {
		return reply, err
	}
	steps := make([]program.Step, len(c.Steps))
	for i, s := range c.Steps {
		switch steps[i] = (program.Step{Op: program.OpExpire, Key: s.Key}); {
		case !s.Expires.IsZero():
			steps[i].Expiry = program.Expiry{Kind: program.At, Millis: s.Expires.UnixMilli()}
		case s.Verb == client.VerbExpire:
			steps[i].Expiry = program.Expiry{Kind: program.After, Millis: int64(Millis(s.TTL))}
		}
	}
	done, err := exec(ctx, &client.StrongCall{Kind: client.CallProgram, Request: o.RequestID, Program: &program.Program{Steps: steps}})
	if slices.ContainsFunc(done.Outcome.Results, func(r program.Result) bool { return r.Status == program.OK }) {
		reply.Version.Seq = done.Revision
	}
	return reply, err
}
