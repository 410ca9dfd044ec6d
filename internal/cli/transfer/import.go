package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/format/display"
)

// ImportOptions configure [Client.Import] and [Client.ImportAll].
type ImportOptions struct {
	// DryRun validates the file, previews its first keys and counts the changes, without
	// writing.
	DryRun bool
	// Force accepts an export that was edited or truncated.
	Force bool
	// Format, Columns and Delimiter override format detection, as in [kvfile.Options].
	Format    string
	Columns   []string
	Delimiter string
}

// A Result describes an import into one keyspace, or a rollback.
type Result struct {
	Name string `json:"name"` // name of the keyspace
	Counts
	DryRun bool `json:"dry_run"`
}

// Counts are the numbers of keys that an import or rollback has put, deleted or left
// alone.
type Counts struct {
	Put     int `json:"put"`
	Deleted int `json:"deleted"`
	Equal   int `json:"equal"`
	Left    int `json:"left"` // keys left unchanged because exports cannot represent them, such as logs
}

// Import loads the keys of a file into a keyspace. It keeps other keys, and does not
// write keys that are already equal. It validates the whole file against the keyspace's
// limits before the first write.
func (t *Client) Import(ctx context.Context, keyspace string, in Input, o ImportOptions) (res Result, err error) {
	err = t.withSection(ctx, keyspace, in, &o, func(ctx context.Context, c *target, f *section) error {
		if err := checkImport(ctx, c, f, c.strong != nil); err != nil {
			return err
		}
		return t.importSection(ctx, c, f, o.DryRun, func(r Result) error {
			res = r
			return nil
		})
	})
	return res, err
}

// importSection writes the keys of a section that has passed checkImport, and passes
// the result to the callback done.
func (t *Client) importSection(ctx context.Context, c *target, f *section, dryRun bool, done func(Result) error) error {
	if f.expired > 0 {
		fmt.Fprintf(t.messages(), "skipped values whose expiry time has passed: %s\n", display.Thousands(f.expired))
	}
	if f.flagged > 0 && c.strong == nil {
		fmt.Fprintf(t.messages(), "dropped the Consul flags of %s, because only strong keyspaces store flags\n", display.Keys(f.flagged))
	}
	if dryRun {
		if err := t.preview(f); err != nil {
			return fmt.Errorf("import: %w", err)
		}
	}
	m := merger{target: c, file: f, dryRun: dryRun}
	if err := m.run(ctx, t); err != nil {
		if m.applied > 0 {
			return fmt.Errorf("import stopped after writing %s values, and can safely be repeated: %w", display.Thousands(m.applied), err)
		}
		return fmt.Errorf("import: %w", err)
	}
	return done(m.result())
}

// previewLines is the number of changes that a dry run shows.
const previewLines = 5

var errPreviewFull = errors.New("the preview is complete")

// preview shows how the first changes of a section were parsed. The lines go to
// t.Messages, to keep them separate from the summary, which scripts parse.
func (t *Client) preview(f *section) error {
	shown := 0
	err := f.eachChange(func(line int, p keyChange) error {
		if shown == previewLines {
			return errPreviewFull
		}
		shown++
		text := fmt.Sprintf("line %d: %.60q", line, p.Key)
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
		if p.flags != 0 {
			text += fmt.Sprintf(", flags %d", p.flags)
		}
		if !p.Expires.IsZero() {
			text += ", expires " + p.Expires.UTC().Format(time.RFC3339)
		}
		_, err := fmt.Fprintln(t.messages(), text)
		return err
	})
	if err == errPreviewFull {
		_, err = fmt.Fprintf(t.messages(), "... and %s more\n", display.Thousands(f.lines-shown))
	}
	return err
}

// ImportAll imports a file written by [Client.ExportAll]. Each keyspace is imported
// under the name recorded in the file, and its result is passed to the callback done.
// ImportAll validates all keyspaces before it writes anything.
func (t *Client) ImportAll(ctx context.Context, in Input, o ImportOptions, done func(Result) error) error {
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
			fmt.Fprintf(t.messages(), "skipped %s, which is read-only; export it by itself, and import it under another name\n", f.header.Keyspace)
		}
		return readOnly
	})
	each := func(fn func(ctx context.Context, c *target, f *section) error) error {
		for _, f := range e.sections {
			if err := t.withTarget(ctx, f.header.Keyspace, func(ctx context.Context, c *target) error { return fn(ctx, c, f) }); err != nil {
				return fmt.Errorf("keyspace %s: %w", f.header.Keyspace, err)
			}
		}
		return nil
	}
	err = each(func(ctx context.Context, c *target, f *section) error {
		return checkImport(ctx, c, f, c.strong != nil || c.absent && f.header.Mode == modeStrong)
	})
	if err != nil {
		return err
	}
	return each(func(ctx context.Context, c *target, f *section) error {
		return t.importKeyspace(ctx, c, f, o.DryRun, done)
	})
}

// importKeyspace is like importSection, but also creates a missing keyspace with the
// export's mode and settings.
func (t *Client) importKeyspace(ctx context.Context, c *target, f *section, dryRun bool, done func(Result) error) (err error) {
	name := f.header.Keyspace
	if c.absent && !dryRun && f.header.Mode == modeStrong {
		if err := c.node.CreateKeyspace(ctx, client.KeyspaceSpec{Name: name, Mode: modeStrong}); err != nil {
			return err
		}
		if c.strong, err = c.node.Strong(ctx, name); err != nil {
			return err
		}
		c.ks = c.strong
	}
	if err := t.importSection(ctx, c, f, dryRun, done); err != nil {
		return err
	}
	if c.absent && !dryRun && f.header.Settings != nil && !f.header.Settings.Empty() {
		_, err = c.node.ChangeSettings(ctx, name, *f.header.Settings) // apply the settings last, because a freeze or a limit might reject the imported keys
	}
	return err
}

// withSection opens and validates the input, and calls fn with the keyspace and one
// section of the file. If the file has a single section, that section is used
// regardless of its name. Otherwise withSection picks the section that has the
// keyspace's name.
func (t *Client) withSection(ctx context.Context, keyspace string, in Input, o *ImportOptions, fn func(ctx context.Context, c *target, f *section) error) error {
	if err := keypath.CheckKeyspace(keyspace); err != nil {
		return err
	}
	e, err := t.openImport(in, o)
	if err != nil {
		return err
	}
	defer e.close()
	for _, note := range e.notes {
		fmt.Fprintln(t.messages(), note)
	}
	f := e.sections[0]
	if len(e.sections) > 1 {
		i := slices.IndexFunc(e.sections, func(f *section) bool { return f.header.Keyspace == keyspace })
		if i < 0 {
			return usererr.Usagef("%s contains %d keyspaces, but not %s", in.Path, len(e.sections), keyspace)
		}
		f = e.sections[i]
	}
	return t.withTarget(ctx, keyspace, func(ctx context.Context, c *target) error { return fn(ctx, c, f) })
}
