package files

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

// Content is a set of files in memory, ready to be pushed.
type Content struct {
	// Private lists the files that not every local user may read. A push does not keep that restriction.
	Private []string

	index  plan.Index
	chunks plan.Chunks
	bytes  int64
}

// ReadDir reads the files below dir. A symbolic link counts as a copy of the file that it
// leads to, which must be one of these files.
func ReadDir(dir string) (*Content, error) {
	c := &Content{chunks: make(plan.Chunks)}
	top, err := filepath.Abs(dir)
	if err == nil {
		top, err = filepath.EvalSymlinks(top)
	}
	if err != nil {
		return nil, err
	}
	err = fs.WalkDir(os.DirFS(top), ".", func(name string, e fs.DirEntry, err error) error {
		switch {
		case err != nil || name == ".":
			return err
		case plan.Reserved(e.Name()) && e.IsDir():
			return fs.SkipDir
		case plan.Reserved(e.Name()) || e.IsDir():
			return nil
		}
		return c.addFile(top, name)
	})
	if err == nil {
		slices.SortFunc(c.index.Files, func(a, b plan.File) int { return strings.Compare(a.Path, b.Path) })
		err = c.index.Validate()
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", dir, err)
	}
	return c, nil
}

func (c *Content) addFile(top, name string) error {
	if err := plan.CheckPath(name); err != nil {
		return err
	}
	target, err := filepath.EvalSymlinks(filepath.Join(top, name))
	if err != nil {
		return fmt.Errorf("follow %s: %w", name, err)
	}
	if rel, err := filepath.Rel(top, target); err != nil || plan.CheckPath(filepath.ToSlash(rel)) != nil {
		return fmt.Errorf("%s is a symbolic link to %s, which is not part of the push; replace the link with a copy", name, target)
	}
	info, err := os.Stat(target)
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() {
		return fmt.Errorf("%s is neither a regular file nor a link to one; remove it", name)
	}
	f, err := os.Open(target)
	if err != nil {
		return err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, plan.MaxFileBytes+1))
	switch c.bytes += int64(len(data)); {
	case err != nil:
		return err
	case len(data) > plan.MaxFileBytes:
		return fmt.Errorf("%s is larger than %d MiB", name, plan.MaxFileBytes>>20)
	case c.bytes > plan.MaxTotalBytes || len(c.index.Files) == plan.MaxFiles:
		return fmt.Errorf("a push has at most %d files and %d MiB; split the directory", plan.MaxFiles, plan.MaxTotalBytes>>20)
	}
	if info.Mode()&0o004 == 0 {
		c.Private = append(c.Private, name)
	}
	c.index.Files = append(c.index.Files, plan.File{Path: name, Executable: info.Mode()&0o100 != 0, Chunks: c.chunks.Add(data)})
	return nil
}

// Load returns the files of an earlier push. The ID "" selects [plan.History.Previous].
func (s *Store) Load(ctx context.Context, id string) (*Content, plan.Push, error) {
	snap, err := s.Snapshot(ctx)
	if err != nil {
		return nil, plan.Push{}, err
	}
	p, ok := snap.Pushes.Find(id)
	if id == "" {
		p, ok = snap.Pushes.Previous(snap.Hosts)
	}
	if !ok {
		text := fmt.Sprintf("%s has no such earlier push; 'meshkv files history %[1]s' lists the pushes", s.addr)
		if id == "" {
			text = fmt.Sprintf("no host is known to have run an earlier push of %s; pass --to with a push from 'meshkv files history %[1]s'", s.addr)
		}
		return nil, p, &usererr.Error{Text: text, Cause: client.ErrNotFound}
	}
	c := &Content{chunks: make(plan.Chunks), bytes: p.Bytes}
	if c.index, err = s.fetchIndex(ctx, c.chunks, p); err == nil {
		err = s.fetch(ctx, c.chunks, c.index.Hashes())
	}
	if err != nil {
		return nil, p, fmt.Errorf("read push %s: %w", p.ID, err)
	}
	return c, p, nil
}

// A Draft is a push that has not been published.
type Draft struct {
	// Changes compares the files with those of the current push.
	Changes []plan.Change
	// Rollout is empty unless the push is staged.
	Rollout plan.Rollout
	// Unreachable lists the hosts that the push does not wait for. They take it once it is complete.
	Unreachable []string

	content *Content
	snap    Snapshot
	online  []string
	record  plan.Push
	// reusable lists the chunks that need no upload if the node has them.
	reusable []plan.Hash
}

// Prepare compares content with the current push, and assigns the hosts to the stages, if
// there are any. It writes nothing.
func (s *Store) Prepare(ctx context.Context, content *Content, stages []plan.Stage) (*Draft, error) {
	snap, err := s.Snapshot(ctx)
	if err == nil {
		err = snap.Unreadable // a new push might not be ordered after that record
	}
	if err != nil {
		return nil, err
	}
	d := &Draft{content: content, snap: snap}
	d.online, d.Unreachable = plan.SplitOnline(snap.Hosts)
	d.record = plan.Push{
		Format: plan.Format, Node: s.node, Index: content.chunks.Add(content.index.Encode()),
		Files: len(content.index.Files), Bytes: content.bytes,
	}
	if running, ok := snap.Pushes.Running(snap.Hosts); ok {
		d.record.Replaces = running.ID
	}
	var baseIndex plan.Index
	if base, ok := snap.Pushes.Current(); ok {
		d.record.Base = base.ID
		// If the index is missing, all files count as new, and this push repairs the directory.
		if baseIndex, err = s.fetchIndex(ctx, make(plan.Chunks), base); err != nil && !errors.Is(err, errMissingChunk) {
			return nil, fmt.Errorf("read push %s: %w", base.ID, err)
		}
		// Garbage collection behind a partition may delete the chunks of the base. Reuse them
		// only if a host on this side protects them, and can write them again.
		if slices.ContainsFunc(snap.Hosts, func(h plan.Host) bool { return h.Online && h.Live == base.ID }) {
			d.reusable = slices.Concat(base.Index, baseIndex.Hashes())
		}
	}
	d.Changes = plan.Changes(baseIndex, content.index)
	if stages != nil {
		if d.Rollout, err = plan.NewRollout(stages, snap.Hosts); err != nil {
			return nil, &usererr.Error{Text: "cannot stage the push: " + err.Error(), Cause: client.ErrUnavailable}
		}
	}
	return d, nil
}

// Diff returns the lines that describe one of the draft's changes.
func (s *Store) Diff(ctx context.Context, d *Draft, c plan.Change) ([]string, error) {
	chunks := make(plan.Chunks)
	if c.New != nil {
		for _, h := range c.New.Chunks {
			chunks[h] = d.content.chunks[h]
		}
	}
	if c.Old != nil {
		if err := s.fetch(ctx, chunks, c.Old.Chunks); err != nil {
			return nil, fmt.Errorf("read %s of push %s: %w", c.Path, d.record.Base, err)
		}
	}
	return c.Diff(chunks), nil
}
