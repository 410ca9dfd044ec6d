package transfer

import (
	"context"
	"encoding/csv"
	"fmt"
	"io"
	"regexp"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/format/display"
)

// ExportCSV writes the plain values of a keyspace to w as a table with the columns key,
// value and expires, and a summary to t.Messages. The table is meant for spreadsheets:
// unlike [Client.Export], it includes ephemeral values and has no checksum.
//
// Data types and binary data do not fit in a cell. They make the export fail, unless
// o.Partial skips them.
func (t *Client) ExportCSV(ctx context.Context, w io.Writer, keyspace string, o ExportOptions) error {
	return t.withTarget(ctx, keyspace, func(c *bulk.Target) error {
		if err := t.exportCSV(ctx, w, c, o); err != nil {
			return fmt.Errorf("export: %w", err)
		}
		return nil
	})
}

func (t *Client) exportCSV(ctx context.Context, w io.Writer, c *bulk.Target, o ExportOptions) error {
	name := c.Name()
	revision, err := exportRevision(ctx, c)
	if err != nil {
		return err
	}
	c.WarnOfUnfenced(ctx)
	fences, err := c.Fences(ctx, revision)
	if err != nil {
		return err
	}
	defer t.ShowProgress("")
	out := csv.NewWriter(w)
	if err := out.Write([]string{"key", "value", "expires"}); err != nil {
		return err
	}
	var rows, skipped, escaped int
	for e, err := range c.Keyspace.List(ctx, "", &client.ListOptions{Revision: revision}) {
		if err != nil {
			return err
		}
		if fences.IsFence(e.Key) {
			continue
		}
		if what := unfitForCSV(&e); what != "" && o.Partial {
			skipped++
			continue
		} else if what != "" {
			return fmt.Errorf("%s/%s is %s, which CSV cannot hold; --partial skips such keys, and the default format includes them", name, display.Printable(e.Key), what)
		}
		row := []string{e.Key, string(e.Value), ""}
		for i, cell := range row {
			if isFormula(cell) {
				row[i] = "'" + cell
				escaped++
			}
		}
		if !e.Expires.IsZero() {
			row[2] = e.Expires.UTC().Format(time.RFC3339)
		}
		if err := out.Write(row); err != nil {
			return err
		}
		if rows++; rows%bulk.ProgressInterval == 0 {
			t.ShowProgress(display.Keys(rows))
		}
	}
	if out.Flush(); out.Error() != nil {
		return out.Error()
	}
	t.ShowProgress("")
	summary := name + ": " + display.Keys(rows)
	if skipped > 0 {
		summary += "; skipped " + display.Keys(skipped) + " with data types or binary data"
	}
	if escaped > 0 {
		summary += "; put an apostrophe before " + display.Plural(escaped, "cell") + " that a spreadsheet would run as a formula (an import keeps the apostrophe)"
	}
	t.Notef("%s", summary)
	return nil
}

// unfitForCSV describes why e cannot be written as a row of text, or returns "".
func unfitForCSV(e *client.Entry) string {
	if e.Type != client.TypeRegister {
		return "of type " + e.Type.String()
	}
	for _, cell := range []string{e.Key, string(e.Value)} {
		if !utf8.ValidString(cell) || strings.ContainsRune(cell, 0) {
			return "binary data"
		}
	}
	return ""
}

var signedNumber = regexp.MustCompile(`^-[0-9]+(\.[0-9]+)?$`)

// isFormula reports whether a spreadsheet might evaluate cell instead of showing it. It
// follows the OWASP advice on CSV injection, but leaves negative numbers alone.
func isFormula(cell string) bool {
	if strings.HasPrefix(cell, "\t") || strings.HasPrefix(cell, "\r") {
		return true
	}
	first, _ := utf8.DecodeRuneInString(strings.TrimLeftFunc(cell, unicode.IsSpace))
	return strings.ContainsRune("=+-@＝＋－＠", first) && !signedNumber.MatchString(cell)
}
