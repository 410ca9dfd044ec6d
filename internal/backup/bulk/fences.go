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

// A Fence marks a prefix of a strong keyspace that has moved to an eventual keyspace, or is moving.
// The strong keyspace rejects writes to the prefix, and to the key that records the fence; see
// program.FenceKey.
type Fence struct {
	Prefix            string
	consulmount.Fence // zero if the value is malformed
}

// Mount returns the mount that f records in the keyspace strong, without its state.
func (f *Fence) Mount(strong string) consulmount.Mount {
	return consulmount.Mount{Keyspace: f.Keyspace, Strong: strong, Prefix: f.Prefix}
}

// FenceOf reports whether a change from [StrongChange] is a fence, and decodes it.
func FenceOf(c *client.Change) (f Fence, isFence bool) {
	_, lockIndex := metadata(c)
	if f.Prefix, isFence = program.FencedPrefix(c.Key, lockIndex); isFence {
		f.Fence, _ = consulmount.ParseFence(&client.StrongEntry{Value: c.Value}) // a malformed fence still rejects writes
	}
	return f, isFence
}

// Fences lists the fences of a keyspace.
type Fences []Fence

// IsFence reports whether key records one of the fences.
func (fences Fences) IsFence(key string) bool {
	prefix, ok := strings.CutPrefix(key, program.FenceKey)
	return ok && slices.ContainsFunc(fences, func(f Fence) bool { return f.Prefix == prefix })
}

// Protect reports whether key is a fence, or has the prefix of one.
func (fences Fences) Protect(key string) bool {
	return fences.IsFence(key) || slices.ContainsFunc(fences, func(f Fence) bool { return strings.HasPrefix(key, f.Prefix) })
}

// Fences returns the fences of the keyspace. A nonzero revision selects an earlier state. A client
// that may not read them gets none, and learns of a fence when a write fails.
func (t *Target) Fences(ctx context.Context, revision uint64) (Fences, error) {
	if t.Strong == nil {
		return nil, nil
	}
	return t.Conn.readFences(ctx, t.Name(), revision, false)
}

// HidesFences reports whether the client lacks the permission to read the fences of the keyspace.
func (t *Target) HidesFences(ctx context.Context) bool {
	span := consulmount.Fences()
	span.Limit = 1
	_, err := t.Conn.StrongCall(ctx, t.Name(), &client.StrongCall{Kind: client.CallRange, Range: &span, Local: true})
	return errors.Is(err, client.ErrDenied)
}

// Fences is like [Target.Fences] for the current state of any strong keyspace.
func (c *Conn) Fences(ctx context.Context, strong string) (Fences, error) {
	return c.readFences(ctx, strong, 0, false)
}

// LocalFences is like [Conn.Fences], but reads one replica, and so needs no quorum.
func (c *Conn) LocalFences(ctx context.Context, strong string) (Fences, error) {
	return c.readFences(ctx, strong, 0, true)
}

func (c *Conn) readFences(ctx context.Context, strong string, revision uint64, local bool) (fences Fences, err error) {
	span := consulmount.Fences()
	span.Revision = revision
	for {
		r, err := c.StrongCall(ctx, strong, &client.StrongCall{Kind: client.CallRange, Range: &span, Local: local})
		switch {
		case errors.Is(err, client.ErrDenied):
			return nil, nil
		case errors.Is(err, client.ErrBadRequest): // version 0.1 has neither CallRange nor fences
			return nil, nil
		case err != nil:
			return nil, err
		}
		page := &r.Txn.Results[0]
		for i := range page.Entries {
			if f, ok := FenceOf(new(StrongChange(&page.Entries[i]))); ok {
				fences = append(fences, f)
			}
			span.Key = page.Entries[i].Key + "\x00"
		}
		if !page.More {
			return fences, nil
		}
	}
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
			c.Bound = int64(k.entry.LockIndex)
			if f, ok := FenceOf(&c.Change); ok {
				fences = append(fences, f)
			}
		}
	}
	return fences, nil
}
