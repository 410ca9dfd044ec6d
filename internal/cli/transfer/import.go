package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/backup/consulroute"
	"github.com/meshkv/meshkv/internal/backup/repair"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/format/display"
)

// ImportOptions configure [Client.Import] and [Client.ImportAll].
type ImportOptions struct {
	// DryRun validates the file, previews its first keys and counts the changes, without
	// writing.
	DryRun bool
	// Force accepts an export that was edited or truncated.
	Force bool
	// Prefix precedes each key of the input. ImportAll ignores it.
	Prefix string
	// Prune deletes the keys under Prefix that are not in the input, except for reserved names.
	Prune bool
	// Format, Columns and Delimiter override format detection, as in [kvfile.Options].
	Format    string
	Columns   []string
	Delimiter string
}

// A Result describes an import into one keyspace, or a rollback.
type Result struct {
	Name string `json:"name"` // name of the keyspace
	repair.Counts
	SkippedKeys repair.Skips `json:"skipped_keys,omitempty"`
	DryRun      bool         `json:"dry_run"`
}

func resultOf(m *bulk.Merger) Result {
	return Result{Name: m.Name(), Counts: m.Counts, SkippedKeys: m.Conn.TakeSkips(), DryRun: m.DryRun}
}

// route finds out where the keys of the section belong in the keyspace c.
func (e *section) route(ctx context.Context, c *bulk.Target, dryRun bool) (*consulroute.Route, error) {
	var file consulroute.File
	self := e.saved(c.Name())
	self.Selected = true
	for _, other := range e.beside {
		if other == e {
			file = append(file, self)
		} else {
			file = append(file, other.saved(other.header.Keyspace))
		}
	}
	return file.Open(ctx, c, self, dryRun)
}

func (e *section) saved(name string) *consulroute.Saved {
	s := &consulroute.Saved{
		Name: name, Description: &e.header.Description, Keys: e.keys(), Count: e.trailer.Keys,
		Selected: e.selected, NoFlags: e.header.Format == "" && e.flagged == 0,
	}
	if e.header.Keyspace == name {
		s.ExportedAt = e.header.At
	}
	return s
}

// isPruned reports whether pruning deletes a key. Keys with reserved names hold meshkv's own data.
func isPruned(have, want *bulk.KeyState) bool {
	return len(want.Changes) == 0 && !strings.HasPrefix(have.Key, consulmount.Reserved)
}

// mergeWithinLimits runs m with the keys of a route. If the keyspace has a size limit, it first
// deletes the keys that m prunes, to make room for the new ones.
func mergeWithinLimits(ctx context.Context, route *consulroute.Route, m *bulk.Merger) error {
	if limited := m.Settings.MaxKeys > 0 || m.Settings.MaxBytes > 0; limited && m.Exact && !m.DryRun {
		pruner := bulk.Merger{Target: m.Target, Exact: true, Skip: func(have, want bulk.KeyState, _ []client.Change) bool { return !isPruned(&have, &want) }}
		err := route.Run(ctx, &pruner, m.Keys(ctx, 0))
		if m.Deleted, m.Applied = pruner.Deleted, pruner.Applied; err != nil {
			return err
		}
	}
	if err := route.Run(ctx, m, m.Keys(ctx, 0)); err != nil {
		return err
	}
	return route.Follow(ctx, m, consulroute.FollowOptions{})
}

// Import loads the keys of a file, or the files of a directory, into a keyspace. It does
// not write keys that are already equal. It validates the whole input against the keyspace's
// limits before the first write.
func (t *Client) Import(ctx context.Context, keyspace string, in bulk.Input, o ImportOptions) (res Result, err error) {
	if last, _ := utf8.DecodeLastRuneInString(o.Prefix); o.Prune && (unicode.IsLetter(last) || unicode.IsDigit(last)) {
		return res, usererr.Usagef("--prune would also delete keys such as %q, because a prefix is matched literally; end the prefix with a separator such as /", o.Prefix+"2/key")
	}
	err = t.withSection(ctx, keyspace, in, &o, func(c *bulk.Target, f *section) error {
		if err := checkImport(ctx, c, f, c.Strong != nil, o.Prune); err != nil {
			return err
		}
		res, err = t.importSection(ctx, c, f, &o)
		return err
	})
	return res, err
}

// importSection writes the keys of a section that has passed checkImport.
func (t *Client) importSection(ctx context.Context, c *bulk.Target, f *section, o *ImportOptions) (Result, error) {
	if f.expired > 0 {
		t.Notef("skipped values whose expiry time has passed: %s", display.Thousands(f.expired))
	}
	if !o.DryRun {
		c.AwaitFences(ctx)
	}
	route, err := f.route(ctx, c, o.DryRun)
	if err != nil {
		return Result{}, fmt.Errorf("import: %w", err)
	}
	strong := c.Strong != nil || c.Absent && f.selected && f.header.Mode == client.StrongMode // a dry run of ImportAll has not created it
	if f.flagged > 0 && !strong && !c.Flagged {
		t.Notef("dropped the Consul flags of %s, because only strong keyspaces store flags, and those that serve a Consul prefix", display.Keys(f.flagged))
	}
	if o.DryRun {
		if err := t.preview(f); err != nil {
			return Result{}, fmt.Errorf("import: %w", err)
		}
	}
	m := bulk.Merger{Target: c, DryRun: o.DryRun, Exact: o.Prune}
	m.Skip = func(have, want bulk.KeyState, changes []client.Change) bool {
		pruned := isPruned(&have, &want)
		if pruned && o.DryRun && len(changes) > 0 && c.Plan(&have, &want, time.Now()).Skipped == "" {
			t.Notef("would delete %q", have.Key)
		}
		return !pruned && len(want.Changes) == 0
	}
	if err := mergeWithinLimits(ctx, route, &m); err != nil {
		if m.Applied > 0 {
			return Result{}, fmt.Errorf("import stopped after writing %s values, and can safely be repeated: %w", display.Thousands(m.Applied), err)
		}
		return Result{}, fmt.Errorf("import: %w", err)
	}
	return resultOf(&m), nil
}

// previewLines is the number of changes that a dry run shows.
const previewLines = 5

var errPreviewFull = errors.New("the preview is complete")

// preview shows how the first changes of a section were parsed. The lines go to
// t.Messages, to keep them separate from the summary, which scripts parse.
func (t *Client) preview(f *section) error {
	shown := 0
	err := f.eachChange(func(line int, p bulk.KeyChange) error {
		if shown == previewLines {
			return errPreviewFull
		}
		shown++
		text := linePrefix(line) + fmt.Sprintf("%.60q", p.Key)
		if p.Verb != client.VerbPut {
			text += " " + p.Verb.String()
		}
		for _, field := range p.Path {
			text += fmt.Sprintf(" %.60q", field)
		}
		if p.N != 0 {
			text += " " + display.Int(p.N)
		}
		if p.Verb == client.VerbPut || p.Value != nil {
			text += fmt.Sprintf(" = %.60q", p.Value)
		}
		if len(p.Value) > 60 {
			text += fmt.Sprintf(" (%s bytes in all)", display.Thousands(len(p.Value)))
		}
		if p.Flags != 0 {
			text += fmt.Sprintf(", flags %d", p.Flags)
		}
		if !p.Expires.IsZero() {
			text += ", expires " + p.Expires.UTC().Format(time.RFC3339)
		}
		t.Notef("%s", text)
		return nil
	})
	if err == errPreviewFull {
		t.Notef("... and %s more", display.Thousands(f.lines-shown))
		return nil
	}
	return err
}

// ImportAll imports a file written by [Client.ExportAll]. Each keyspace is imported
// under the name recorded in the file, and its result is passed to the callback done.
// ImportAll validates all keyspaces before it writes anything.
func (t *Client) ImportAll(ctx context.Context, in bulk.Input, o ImportOptions, done func(Result) error) error {
	e, err := t.openImport(in, &o)
	if err != nil {
		return err
	}
	defer e.close()
	for _, f := range e.sections {
		if f.header.Format == "" {
			return usererr.Usagef(`--all requires an export, but %s names no keyspace; use "meshkv import KEYSPACE %s"`, in.Path, in.Path)
		}
		if err := keypath.CheckKeyspace(f.header.Keyspace); err != nil {
			return err
		}
	}
	e.sections = slices.DeleteFunc(e.sections, func(f *section) bool {
		readOnly := strings.HasSuffix(f.header.Keyspace, client.EventualSuffix)
		if readOnly {
			t.Notef("skipped %s, which is read-only; export it by itself, and import it under another name", f.header.Keyspace)
		}
		return readOnly
	})
	for _, f := range e.sections {
		f.beside, f.selected = e.sections, true
	}
	each := func(fn func(c *bulk.Target, f *section) error) error {
		for _, f := range e.sections {
			if err := t.withTarget(ctx, f.header.Keyspace, func(c *bulk.Target) error { return fn(c, f) }); err != nil {
				return fmt.Errorf("keyspace %s: %w", f.header.Keyspace, err)
			}
		}
		return nil
	}
	absent := make(map[*section]bool) // mounting a Consul prefix creates a keyspace before its turn
	ranks := make(map[*section]int)
	err = each(func(c *bulk.Target, f *section) error {
		absent[f], ranks[f] = c.Absent, consulroute.Rank(ctx, c, &f.header.Description)
		return checkImport(ctx, c, f, c.Strong != nil || c.Absent && f.header.Mode == client.StrongMode, o.Prune)
	})
	if err != nil {
		return err
	}
	slices.SortStableFunc(e.sections, func(a, b *section) int { return ranks[a] - ranks[b] })
	return each(func(c *bulk.Target, f *section) error {
		return f.header.apply(ctx, c, absent[f], o.DryRun, func() error {
			res, err := t.importSection(ctx, c, f, &o)
			if err != nil {
				return err
			}
			return done(res)
		})
	})
}

// withSection opens and validates the input, and calls fn with the keyspace and one
// section of the file. If the file has a single section, that section is used
// regardless of its name. Otherwise withSection picks the section that has the
// keyspace's name.
func (t *Client) withSection(ctx context.Context, keyspace string, in bulk.Input, o *ImportOptions, fn func(c *bulk.Target, f *section) error) error {
	if err := keypath.CheckKeyspace(keyspace); err != nil {
		return err
	}
	e, err := t.openSource(in, o)
	if err != nil {
		return err
	}
	defer e.close()
	for _, note := range e.notes {
		t.Notef("%s", note)
	}
	f := e.sections[0]
	if len(e.sections) > 1 {
		i := slices.IndexFunc(e.sections, func(f *section) bool { return f.header.Keyspace == keyspace })
		if i < 0 {
			return usererr.Usagef("%s contains %d keyspaces, but not %s", in.Path, len(e.sections), keyspace)
		}
		f = e.sections[i]
		f.beside = e.sections
	}
	return t.withPrefix(ctx, keyspace, o.Prefix, func(c *bulk.Target) error {
		if o.Prefix == "" {
			return fn(c, f)
		}
		return f.withPrefix(ctx, c, in, fn)
	})
}
