package bulk

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/format/display"
)

// unfencedTimeout limits the delay that WarnOfUnfenced adds to a command.
const unfencedTimeout = 2 * time.Second

// WarnOfUnfenced warns of each Consul prefix that overlaps t.Prefix, and that an eventual keyspace serves
// although t has no fence for it. The removal of a strong keyspace leaves such prefixes, which no command
// follows. A failure omits the warning.
func (t *Target) WarnOfUnfenced(ctx context.Context) {
	if t.Strong == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, unfencedTimeout)
	defer cancel()
	fences, err := t.Conn.LocalFences(ctx, t.Name()) // unlike Info, this does not create the keyspace
	if err != nil || t.HidesFences(ctx) {
		return
	}
	info, err := t.Keyspace.Info(ctx)
	if err != nil {
		return
	}
	for _, prefix := range slices.Sorted(maps.Keys(info.ConsulMoves)) {
		if fences.Protect(prefix) || !consulmount.Overlaps(prefix, t.Prefix) {
			continue
		}
		name := info.ConsulMoves[prefix]
		if eventual, err := client.NewKeyspace(t.Conn, name).Info(ctx); err == nil && eventual.ConsulPrefix == prefix {
			t.Conn.Notef("warning: keyspace %s serves the Consul prefix %q, but keyspace %s has no record of that, as after its removal, so this misses Consul's keys; "+
				"repeat the command for %s, and restore the record with: %s", name, prefix, t.Name(),
				display.ShellQuote(name+"/"+t.Prefix[min(len(prefix), len(t.Prefix)):]), consulmount.MoveCommand(name, t.Name(), display.ShellQuote(prefix)))
		}
	}
}
