package bulk

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/format/display"
)

// unfencedTimeout limits the delay that Unfenced adds to a command.
const unfencedTimeout = 2 * time.Second

// Unfenced returns the mounts of t that overlap t.Prefix and have no fence. A recreated strong keyspace
// may fail to inherit one, and no command follows such a mount. Unfenced returns none if it cannot find out.
func (t *Target) Unfenced(ctx context.Context) (mounts []consulmount.Mount) {
	if t.Strong == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, unfencedTimeout)
	defer cancel()
	info, err := t.Keyspace.Info(ctx)
	if err != nil || len(info.ConsulMounts) == 0 || t.HidesFences(ctx) {
		return nil
	}
	fences, err := t.Conn.LocalFences(ctx, t.Name()) // after Info, because a move sets its fence before its mount
	if err != nil {
		return nil
	}
	for _, prefix := range slices.Sorted(maps.Keys(info.ConsulMounts)) {
		if !fences.Protect(prefix) && consulmount.Overlaps(prefix, t.Prefix) {
			mounts = append(mounts, consulmount.Mount{Keyspace: info.ConsulMounts[prefix], Strong: t.Name(), Prefix: prefix})
		}
	}
	return mounts
}

// AwaitFences completes the creation of t if that may still be setting its fences. A failure leaves
// the mounts unfenced, which the caller has to report in any case.
func (t *Target) AwaitFences(ctx context.Context) {
	if len(t.Unfenced(ctx)) > 0 {
		_ = t.Create(ctx, client.KeyspaceSpec{Name: t.Name(), Mode: client.StrongMode})
	}
}

// DescribeUnfenced says what is wrong with a result of [Target.Unfenced], and how to repair it.
func DescribeUnfenced(m consulmount.Mount) string {
	return fmt.Sprintf("keyspace %s has the keys under the Consul prefix %q and their history, but keyspace %s has no record of that, as after its removal; to restore the record, run: %s",
		m.Keyspace, m.Prefix, m.Strong, consulmount.MoveCommand(m.Keyspace, m.Strong, display.ShellQuote(m.Prefix)))
}

// WarnOfUnfenced tells the user that a command misses the keys of the mounts that [Target.Unfenced] returns.
func (t *Target) WarnOfUnfenced(ctx context.Context) {
	for _, m := range t.Unfenced(ctx) {
		t.Conn.Notef("warning: this misses some of Consul's keys: %s", DescribeUnfenced(m))
	}
}
