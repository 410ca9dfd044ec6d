package transfer

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
)

// ExportOptions configure [Client.Export] and [Client.ExportAll].
type ExportOptions struct {
	// Partial makes the export skip logs and bounded counters, which cannot be
	// imported. If Partial is false, such a key makes the export fail. Ephemeral values
	// are always skipped.
	Partial bool
}

// Export writes all keys of a keyspace to w, and a summary to t.Messages.
func (t *Client) Export(ctx context.Context, w io.Writer, keyspace string, o ExportOptions) error {
	return t.withTarget(ctx, keyspace, func(ctx context.Context, c *target) error {
		return t.export(ctx, w, c, exportHeader{Partial: o.Partial})
	})
}

// ExportAll writes an export of each of the node's keyspaces to w, including the mode
// and settings needed to recreate it. It skips keyspaces that the client may not read,
// and then returns an error that names them.
func (t *Client) ExportAll(ctx context.Context, w io.Writer, o ExportOptions) error {
	node, err := t.Dialer.Connect(ctx)
	if err != nil {
		return err
	}
	defer node.Close()
	all, err := node.Keyspaces(ctx)
	if err != nil {
		return fmt.Errorf("export: %w", err)
	}
	if !readsAllKeyspaces(ctx, node) {
		fmt.Fprintln(t.messages(), "warning: this client lacks read permission on '*'; keyspaces that it may not read in full are skipped")
	}
	var denied []string
	if len(all) == 0 {
		return fmt.Errorf("export: the node has no keyspaces: %w", client.ErrNotFound)
	}
	for _, info := range all {
		head := exportHeader{Partial: o.Partial, Mode: info.Mode}
		if info.Settings != (client.KeyspaceSettings{}) {
			text, err := json.Marshal(info.Settings)
			if err == nil {
				err = json.Unmarshal(text, &head.Settings) // both types use the same JSON field names
			}
			if err != nil {
				return fmt.Errorf("export: %w", err)
			}
		}
		started := false
		err := t.withTarget(ctx, info.Name, func(ctx context.Context, c *target) error {
			// The client may read this keyspace: withTarget has read its settings,
			// which requires the same permission as reading its keys.
			started = true
			return t.export(ctx, w, c, head)
		})
		if !started && errors.Is(err, client.ErrDenied) {
			denied = append(denied, info.Name)
		} else if err != nil {
			return err
		}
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
func readsAllKeyspaces(ctx context.Context, node remote.Node) bool {
	_, err := node.Settings(ctx, "export-permission-check")
	return !errors.Is(err, client.ErrDenied)
}

// export writes the keyspace c to w as one export. It fills in the format, keyspace,
// node and time of head, and writes head as the first line.
func (t *Client) export(ctx context.Context, w io.Writer, c *target, head exportHeader) error {
	name := c.ks.Name()
	if c.absent { // fail, because an empty export of a mistyped name would look like success
		return fmt.Errorf("export: keyspace %s: %w", name, client.ErrNotFound)
	}
	st, err := c.node.Status(ctx)
	if err != nil {
		return fmt.Errorf("export: %w", err)
	}
	var revision uint64
	if c.strong != nil { // read all pages at one revision
		r, err := c.strong.Txn(ctx, &client.Txn{})
		if err != nil {
			return fmt.Errorf("export: %w", err)
		}
		revision = r.Revision
	}
	defer t.progress("")
	var out *exportWriter
	skipped := 0
	buffered := bufio.NewWriterSize(w, 64<<10)
	err = func() (err error) {
		head.Format, head.Keyspace, head.Node, head.At = exportFormat, name, st.Name, time.Now().UTC()
		if out, err = newExportWriter(buffered, head); err != nil {
			return err
		}
		for k, err := range c.keys(ctx, revision) {
			if err != nil {
				return err
			}
			if k.unexportable != "" {
				if !head.Partial && k.unexportable != boundToNode {
					return fmt.Errorf("%s/%s is %s, which cannot be imported; --partial skips such keys", name, display.Printable(k.key), k.unexportable)
				}
				skipped++
			}
			if err := out.add(&k); err != nil {
				return err
			}
			if out.trailer.Keys%progressInterval == 0 {
				t.progress(display.Keys(out.trailer.Keys))
			}
		}
		return out.close()
	}()
	if err = cmp.Or(err, buffered.Flush()); err != nil {
		return fmt.Errorf("export: %w", err)
	}
	t.progress("")
	fmt.Fprintf(t.messages(), "%s: %s", name, display.Keys(out.trailer.Keys))
	if skipped > 0 {
		what := "ephemeral values"
		if head.Partial {
			what += ", logs and bounded counters"
		}
		fmt.Fprintf(t.messages(), "; skipped in %s: %s", display.Keys(skipped), what)
	}
	fmt.Fprintln(t.messages())
	return nil
}
