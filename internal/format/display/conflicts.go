package display

import (
	"io"
	"iter"

	"github.com/meshkv/meshkv/client"
)

// WriteConflicts writes a table of entries with a row for each of their concurrent values.
func WriteConflicts(w io.Writer, entries iter.Seq2[client.Entry, error]) error {
	t := NewTable(w, "KEY", "VALUE", "ORIGIN", "MODIFIED", "OUTCOME")
	for e, err := range entries {
		if err != nil {
			return err
		}
		t.Row(e.Key, Shorten(e.Value), e.Origin, Timestamp(e.Modified), "won")
		for _, s := range e.Siblings {
			t.Row(e.Key, Shorten(s.Value), s.Origin, Timestamp(s.Modified), "lost")
		}
	}
	return t.Flush()
}
