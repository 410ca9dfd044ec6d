package notes

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/format/reply"
	"github.com/meshkv/meshkv/internal/model/program"
)

// ServedElsewhere is the note for a key that a strong keyspace did not have at a time, because its
// Consul prefix was in an eventual keyspace.
func ServedElsewhere(ctx context.Context, c client.Caller, keyspace, key string, at time.Time) string {
	ctx, cancel := limit(ctx)
	defer cancel()
	t, err := (&bulk.Conn{Caller: c}).OpenPrefix(ctx, keyspace, key)
	if err != nil {
		return ""
	}
	fences, _ := t.FencesAt(ctx, client.Past{At: at}) // a failure omits the note
	for _, f := range fences {
		if f.Keyspace != "" && f.Emptied() && strings.HasPrefix(key, f.Prefix) {
			return fmt.Sprintf("the Consul prefix %q was in keyspace %s then; run: meshkv get %s --at %s",
				f.Prefix, f.Keyspace, display.ShellQuote(f.Keyspace+"/"+f.Mount(keyspace).Stored(key)), display.Timestamp(at))
		}
	}
	return ""
}

// Moves describes the moves of Consul prefixes in a period of a strong keyspace's history.
type Moves struct {
	// Notes name the keyspaces that have the other changes of the period.
	Notes []string
	steps map[int64][]client.PastChange // the changes of the fences, by Unix milliseconds
}

// LookupMoves returns the moves since a time that concern the keys with a prefix.
func LookupMoves(ctx context.Context, c *bulk.Conn, keyspace, prefix string, since client.Moment) (m Moves) {
	ctx, cancel := limit(ctx)
	defer cancel()
	t, err := c.OpenPrefix(ctx, keyspace, prefix)
	if err != nil || t.Strong == nil {
		return m
	}
	// One page holds the steps of many moves. A failure omits the notes.
	page, _ := reply.Document[client.Past](c.Call(ctx, &client.Call{Op: client.OpChangesSince, Keyspace: keyspace, Key: program.FenceKey, Past: &client.PastOptions{Moment: since}}))
	fences, _ := c.LocalFences(ctx, keyspace)
	t.WarnOfUnfenced(ctx)
	m.steps = make(map[int64][]client.PastChange)
	for _, step := range page.Changes {
		value := step.Old
		if value == nil {
			value = step.New
		}
		if f, err := consulmount.ParseFence(&client.StrongEntry{Value: value.Value}); err == nil && f.Keyspace != "" {
			fences = append(fences, bulk.Fence{Prefix: strings.TrimPrefix(step.Key, program.FenceKey), Fence: f})
			m.steps[step.Time.UnixMilli()] = append(m.steps[step.Time.UnixMilli()], step)
		}
	}
	notes := make(map[string]bool)
	for _, f := range fences {
		if f.Keyspace != "" && consulmount.Overlaps(f.Prefix, prefix) && !page.At.IsZero() {
			address := f.Keyspace + "/" + prefix[min(len(f.Prefix), len(prefix)):]
			notes[fmt.Sprintf("the Consul prefix %q is or was in keyspace %s; for the changes there, run: meshkv history %s --since %s",
				f.Prefix, f.Keyspace, display.ShellQuote(address), display.Timestamp(page.At))] = true
		}
	}
	m.Notes = slices.Sorted(maps.Keys(notes))
	return m
}

// Made reports whether a move has made c. A move writes its fence in each of its transactions, and
// only those that find the fence in place write other keys.
func (m Moves) Made(c client.PastChange) bool {
	return slices.ContainsFunc(m.steps[c.Time.UnixMilli()], func(step client.PastChange) bool {
		behindFence := step.Old != nil && step.New != nil && strings.HasPrefix(program.FenceKey+c.Key, step.Key)
		return c.Key == step.Key || behindFence && c.Origin == step.Origin && c.Client == step.Client
	})
}
