package files

import (
	"context"
	"errors"
	"fmt"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

// Content is a set of files in memory, ready to be pushed.
type Content struct {
	index    plan.Index
	chunks   plan.Chunks
	bytes    int64
	excludes plan.Excludes
	origin   plan.Push // the earlier push that the files come from, if any
	warnings []string  // about the source directory
}

func (s *Store) errNoPush() error {
	return usererr.Advised(&usererr.Error{Text: s.addr.String() + " has no push; check the directory's name", Cause: client.ErrNotFound})
}

// Load returns the files of an earlier push. The ID "" selects the newest complete push that a host
// has run, and whose files differ from the current ones.
func (s *Store) Load(ctx context.Context, id string) (*Content, plan.Push, error) {
	snap, err := s.Snapshot(ctx)
	if err != nil {
		return nil, plan.Push{}, err
	}
	if len(snap.Pushes) == 0 && snap.Unreadable == nil {
		return nil, plan.Push{}, s.errNoPush()
	}
	p, ok := snap.Pushes.Find(id)
	if id == "" {
		p, ok = s.previous(ctx, snap)
	}
	if !ok {
		text := fmt.Sprintf("%s has no such earlier push; 'meshkv files history %[1]s' lists the pushes", s.addr)
		if id == "" {
			text = fmt.Sprintf("no host is known to have run an earlier push of %s; pass --to with a push from 'meshkv files history %[1]s'", s.addr)
		}
		return nil, p, usererr.Advised(&usererr.Error{Text: text, Cause: client.ErrNotFound})
	}
	var c *Content
	index, err := s.fetchIndex(ctx, make(plan.Chunks), p)
	if err == nil {
		c, err = s.contentOf(ctx, withoutErased(index, p, snap.Erasures))
	}
	if err == nil && len(c.index.Files) == 0 {
		err = errors.New("all its files have been erased; pass --to with another push")
	}
	if err != nil {
		return nil, p, fmt.Errorf("read push %s: %w", p.ID, err)
	}
	current, _ := snap.Pushes.Current()
	c.excludes = current.Excludes.Outside(index) // for the hosts that have missed the current push
	c.origin = p
	return c, p, nil
}

// withoutErased returns the index of p without the paths that were erased later. An erasure cannot rewrite a
// push that has not reached its node.
func withoutErased(index plan.Index, p plan.Push, erasures []plan.Erasure) plan.Index {
	for _, e := range erasures {
		if e.TimeMs > p.TimeMs {
			index, _ = index.Without(e.Path)
		}
	}
	return index
}

func (s *Store) previous(ctx context.Context, snap Snapshot) (plan.Push, bool) {
	current, _ := snap.Pushes.Current()
	now, _ := s.fetchIndex(ctx, make(plan.Chunks), current) // if it is missing, every other push differs
	for _, p := range snap.Pushes.Ran(snap.reports()) {
		if p.Contents() == current.Contents() {
			continue
		}
		// The same files have another index if only one of the pushers has recorded their modes.
		then, err := s.fetchIndex(ctx, make(plan.Chunks), p)
		if err != nil || len(plan.Changes(then, now)) > 0 || then.HasModes() == now.HasModes() {
			return p, true
		}
	}
	return plan.Push{}, false
}

// contentOf fetches the files of an index.
func (s *Store) contentOf(ctx context.Context, index plan.Index) (*Content, error) {
	c := &Content{index: index, chunks: make(plan.Chunks)}
	if err := s.fetch(ctx, c.chunks, index.Hashes()); err != nil {
		return nil, err
	}
	for _, h := range index.Hashes() {
		c.bytes += int64(len(c.chunks[h]))
	}
	return c, nil
}

// record returns the part of a push record that describes c, and adds the index to the chunks.
func (c *Content) record() plan.Push {
	return plan.Push{Format: c.index.Format(), Index: c.chunks.Add(c.index.Encode()), Files: len(c.index.Files), Bytes: c.bytes, Excludes: c.excludes}
}
