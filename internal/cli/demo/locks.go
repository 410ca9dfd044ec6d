package demo

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/format/display"
)

// locksKeyspace is the strong keyspace in which users try locks and elections.
const locksKeyspace = "locks"

// createLocks creates locksKeyspace, once the servers have elected a leader.
func (c *cluster) createLocks(ctx context.Context) error {
	spec := client.KeyspaceSpec{Name: locksKeyspace, Mode: "strong", Voters: servers}
	_, err := pollUntil(ctx, func(ctx context.Context) (string, error) {
		if err := c.nodes[0].node.CreateKeyspace(ctx, spec); err != nil {
			return fmt.Sprintf("create keyspace %s: %v", locksKeyspace, err), nil
		}
		return "", nil
	})
	return err
}

func isStrong(info client.KeyspaceInfo) bool { return info.Mode == "strong" }

// A shellLock is a lock that the user acquired in the shell. The lock is held by the
// node that the shell had selected at the time, so it is lost if that node is killed or
// cut off from a quorum.
type shellLock struct {
	path string // KEYSPACE/NAME
	node string
	held client.Held
}

func (s *shell) lock(ctx context.Context, args []string) error {
	ks, name, err := s.open(ctx, args[0], keypath.Parse)
	if err != nil {
		return err
	}
	strong, err := s.current.node.Strong(ctx, ks.Name())
	var held client.Held
	if err == nil {
		held, err = strong.TryLock(ctx, name, nil)
	}
	switch {
	case errors.Is(err, client.ErrConflict):
		return fmt.Errorf("%s is already held; if its holder is down or partitioned, it expires within 15s", args[0])
	case errors.Is(err, client.ErrNeedsStrong), errors.Is(err, client.ErrNotFound):
		return fmt.Errorf("locks need a strong keyspace: try 'lock %s/%s'", locksKeyspace, name)
	case err != nil:
		return err
	}
	s.locks = slices.DeleteFunc(s.locks, func(l shellLock) bool { return l.path == args[0] }) // the previous holder has lost it
	s.locks = append(s.locks, shellLock{path: args[0], node: s.current.name, held: held})
	fmt.Fprintf(s.out, "%s holds %s, fencing token %d\n", s.current.name, display.Printable(args[0]), held.Token())
	return nil
}

func (s *shell) unlock(ctx context.Context, args []string) error {
	i := slices.IndexFunc(s.locks, func(l shellLock) bool { return l.path == args[0] })
	if i < 0 {
		return fmt.Errorf("%s was not acquired in this shell: 'locks' lists the locks that this shell holds", args[0])
	}
	held := s.locks[i].held
	s.locks = slices.Delete(s.locks, i, i+1)
	if err := held.Unlock(ctx); err != nil {
		return fmt.Errorf("unlock %s: %w", args[0], err)
	}
	fmt.Fprintf(s.out, "released %s\n", display.Printable(args[0]))
	return nil
}

func (s *shell) listLocks(context.Context, []string) error {
	t := display.NewTable(s.out, "LOCK", "NODE", "TOKEN", "STATE")
	for _, l := range s.locks {
		state := "held"
		if wait.Closed(l.held.Lost()) {
			state = "lost"
		}
		t.Row(l.path, l.node, fmt.Sprint(l.held.Token()), state)
	}
	return t.Flush()
}
