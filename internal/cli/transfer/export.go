package transfer

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/backup/describe"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/problem"
)

// ExportOptions configure [Client.Export] and [Client.ExportAll].
type ExportOptions struct {
	// Partial makes the export skip logs and bounded counters, which cannot be
	// imported. If Partial is false, such a key makes the export fail. Ephemeral values
	// are always skipped.
	Partial bool
	// At, if not nil, makes [Client.Export] write the keys as they were at that time.
	At *client.Moment
	// Prefix makes [Client.Export] write only the keys that have it, and cut it from their names.
	Prefix string
}

// Export writes all keys of a keyspace to w, and a summary to t.Messages.
func (t *Client) Export(ctx context.Context, w io.Writer, keyspace string, o ExportOptions) error {
	return t.withPrefix(ctx, keyspace, o.Prefix, func(c *bulk.Target) error {
		c.WarnOfUnfenced(ctx)
		head := exportHeader{Partial: o.Partial}
		if c.Strong == nil && c.Prefix == "" && o.At == nil {
			if err := head.describeServedPrefix(ctx, c); err != nil {
				return fmt.Errorf("export: %w", err)
			}
		}
		if err := t.export(ctx, w, c, &head, o.At); err != nil || c.Strong == nil {
			return err
		}
		for _, m := range head.Consul {
			t.Notef("%s: the export lacks the keys under %q, because they are in keyspace %s; export that too, or use --all", m.Strong, m.Prefix, m.Keyspace)
		}
		return nil
	})
}

// ExportAll writes an export of each of the node's keyspaces to w, including its
// description and its pools. It skips keyspaces that the client may not read,
// and then returns an error that names them.
func (t *Client) ExportAll(ctx context.Context, w io.Writer, o ExportOptions) error {
	node, closer, err := t.Connect(ctx)
	if err != nil {
		return err
	}
	defer closer.Close()
	all, err := node.Keyspaces(ctx)
	if err != nil {
		return fmt.Errorf("export: %w", err)
	}
	if !readsAllKeyspaces(ctx, node) {
		t.Notef("warning: this client lacks read permission on '*'; keyspaces that it may not read in full are skipped")
	}
	var denied []string
	if len(all) == 0 {
		return fmt.Errorf("export: the node has no keyspaces: %w", client.ErrNotFound)
	}
	for _, info := range all {
		c, err := node.Open(ctx, info.Name)
		if errors.Is(err, client.ErrDenied) { // Open reads the settings, which requires the same permission as reading the keys
			denied = append(denied, info.Name)
			continue
		} else if err != nil {
			return err
		}
		head := exportHeader{Partial: o.Partial}
		if err := head.describe(ctx, c, &info); err != nil {
			return fmt.Errorf("export: keyspace %s: %w", info.Name, err)
		}
		if err := t.export(ctx, w, c, &head, nil); err != nil {
			return err
		}
	}
	saved := slices.DeleteFunc(slices.Clone(all), func(info client.KeyspaceInfo) bool { return slices.Contains(denied, info.Name) })
	if err := describe.CheckUnmoved(ctx, node, all, saved); err != nil {
		return fmt.Errorf("export: %w", err)
	}
	if len(denied) > 0 {
		return &usererr.Error{Cause: client.ErrDenied, Text: "export: skipped keyspaces for which this client lacks read permission: " + strings.Join(denied, ", ")}
	}
	return nil
}

// readsAllKeyspaces reports whether the client may read every keyspace. Listing the
// keyspaces cannot answer this, because the node silently omits unreadable ones. Instead,
// readsAllKeyspaces asks for a keyspace with a made-up name. The node denies that request
// unless the client has read permission on "*".
func readsAllKeyspaces(ctx context.Context, node *bulk.Conn) bool {
	_, err := node.Settings(ctx, "export-permission-check")
	return !errors.Is(err, client.ErrDenied)
}

// exportRevision returns the revision at which an export reads all pages of c, or 0 if c
// is eventual. It fails if c does not exist, because an empty export of a mistyped name
// would look like success. A keyspace that was only watched is absent, but has a description.
func exportRevision(ctx context.Context, c *bulk.Target) (uint64, error) {
	if c.Absent {
		_, err := c.Keyspace.Info(ctx)
		if errors.Is(err, client.ErrNotFound) {
			err = fmt.Errorf("keyspace %s: %w", c.Name(), client.ErrNotFound)
		}
		return 0, err
	}
	if c.Strong == nil || c.Prefix != "" {
		return c.Revision(ctx)
	}
	r, err := c.Strong.Txn(ctx, &client.Txn{})
	return r.Revision, err
}

// export writes the keyspace c to w as one export. It fills in the format, keyspace,
// node and time of head, and writes head as the first line. If at is not nil, it exports the past.
func (t *Client) export(ctx context.Context, w io.Writer, c *bulk.Target, head *exportHeader, at *client.Moment) error {
	name := c.Name()
	revision, err := exportRevision(ctx, c)
	if err != nil {
		return fmt.Errorf("export: %w", err)
	}
	st, err := c.Conn.Status(ctx)
	if err != nil {
		return fmt.Errorf("export: %w", err)
	}
	if c.Strong == nil && !st.Ready {
		t.Notef("warning: the node is not ready, so the export of %s may lack keys and recent writes: %s", name, display.Printable(problem.WhyNotReady(st.NotReady)))
	}
	head.Format, head.Keyspace, head.Node, head.At = exportFormat, name, st.Name, time.Now().UTC()
	keys := c.Keys(ctx, revision)
	var past client.Past
	var fences bulk.Fences // they belong to this keyspace, not to its contents
	if at == nil {
		fences, err = c.Fences(ctx, revision)
	} else {
		sent := time.Now()
		if keys, past, err = c.KeysAt(ctx, *at); err != nil {
			return fmt.Errorf("export: %w", err)
		}
		c.Conn.WarnOfClockSkew(*at, past, sent)
		head.Node, head.At = past.Node, past.At.UTC()
		t.Notef("%s", display.PastSource(past))
		fences, err = c.FencesAt(ctx, past)
	}
	if err != nil {
		return fmt.Errorf("export: %w", err)
	}
	if c.Strong != nil {
		head.Consul = append([]describe.Mount{}, describe.Moved(name, fences)...) // nil would mean that the prefixes are unknown
	}
	if at == nil {
		unfenced, err := describe.MovedWithoutFence(ctx, c)
		if err != nil {
			return fmt.Errorf("export: %w", err)
		}
		head.Consul = append(head.Consul, unfenced...)
	}
	if c.Prefix != "" {
		if keys, err = cutPrefix(ctx, c, head, keys, past); err != nil {
			return fmt.Errorf("export: %w", err)
		}
	}
	defer t.ShowProgress("")
	var out *exportWriter
	skipped := 0
	buffered := bufio.NewWriterSize(w, 64<<10)
	err = func() (err error) {
		if out, err = newExportWriter(buffered, *head); err != nil {
			return err
		}
		for k, err := range keys {
			if err != nil {
				return err
			}
			if fences.IsFence(c.Prefix + k.Key) {
				continue
			}
			if k.Unexportable != "" {
				if !head.Partial && k.Unexportable != bulk.BoundToNode {
					return fmt.Errorf("%s/%s is %s, which cannot be imported; --partial skips such keys", name, display.Printable(c.Prefix+k.Key), k.Unexportable)
				}
				skipped++
			}
			if err := out.add(&k); err != nil {
				return err
			}
			if out.trailer.Keys%bulk.ProgressInterval == 0 {
				t.ShowProgress(display.Keys(out.trailer.Keys))
			}
		}
		return out.close()
	}()
	if err = cmp.Or(err, buffered.Flush()); err != nil {
		return fmt.Errorf("export: %w", err)
	}
	t.ShowProgress("")
	summary := name + ": " + display.Keys(out.trailer.Keys)
	if skipped > 0 {
		what := "ephemeral values"
		if head.Partial {
			what += ", logs and bounded counters"
		}
		summary += "; skipped in " + display.Keys(skipped) + ": " + what
	}
	t.Notef("%s", summary)
	return nil
}
