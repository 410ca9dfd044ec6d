package bulk

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/model/program"
)

// Fences lists the prefixes of a strong keyspace that have moved to eventual keyspaces. The strong
// keyspace rejects writes to them, and to the keys that record that; see program.FenceKey.
type Fences []string

// IsFence reports whether key records one of the fences.
func (f Fences) IsFence(key string) bool {
	prefix, ok := strings.CutPrefix(key, program.FenceKey)
	return ok && slices.Contains(f, prefix)
}

// Protect reports whether key is a fence, or has the prefix of one.
func (f Fences) Protect(key string) bool {
	return f.IsFence(key) || slices.ContainsFunc(f, func(prefix string) bool { return strings.HasPrefix(key, prefix) })
}

// FencedPrefix is program.FencedPrefix for a change from [StrongChange].
func FencedPrefix(c *client.Change) (prefix string, isFence bool) {
	_, lockIndex := metadata(c)
	return program.FencedPrefix(c.Key, lockIndex)
}

// Fences returns the fences of the keyspace. A nonzero revision selects an earlier state. A client
// that may not read them gets none, and learns of a fence when a write fails.
func (t *Target) Fences(ctx context.Context, revision uint64) (fences Fences, err error) {
	if t.Strong == nil {
		return nil, nil
	}
	span := consulmount.Fences()
	span.Revision = revision
	for e, err := range t.scanKeys(ctx, span) {
		if errors.Is(err, client.ErrDenied) {
			return nil, nil
		} else if err != nil {
			return nil, err
		}
		if prefix, ok := program.FencedPrefix(e.Key, e.LockIndex); ok {
			fences = append(fences, prefix)
		}
	}
	return fences, nil
}

// FencesAt is like Fences for the time of past.
func (t *Target) FencesAt(ctx context.Context, past client.Past) (fences Fences, err error) {
	if t.Strong == nil {
		return nil, nil
	}
	records := *t
	records.Prefix = program.FenceKey
	keys, _, err := records.KeysAt(ctx, client.Moment{At: past.At})
	if errors.Is(err, client.ErrDenied) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	for k, err := range keys {
		if err != nil {
			return nil, err
		}
		for _, c := range k.Changes {
			if prefix, ok := FencedPrefix(&c.Change); ok {
				fences = append(fences, prefix)
			}
		}
	}
	return fences, nil
}
