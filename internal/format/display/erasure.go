package display

import (
	"fmt"
	"io"

	"github.com/meshkv/meshkv/client"
)

// WriteErasure describes the progress of an erasure of key, or of a whole keyspace if key is empty.
func WriteErasure(w io.Writer, e client.Erasure, key string) error {
	t := NewTable(w, "NODE", "STATE", "DETAIL")
	done := 0
	for _, n := range e.Nodes {
		t.Row(n.Name, string(n.State), OneLine(n.Detail))
		if n.State == client.ErasureDone {
			done++
		}
	}
	if err := t.Flush(); err != nil {
		return err
	}
	subject := "keyspace " + e.Keyspace
	if key != "" {
		subject = Printable(e.Keyspace + "/" + key)
	}
	text := fmt.Sprintf("\nThe past values of %s are erased at %d of %s.\n", subject, done, Plural(len(e.Nodes), "node"))
	if e.Unknown {
		text = fmt.Sprintf("\nWARNING: neither the keyspace nor its history knows the key %s. Check its spelling: erase takes one exact key, not a prefix.\n"+
			"If the key is right, its past values are erased at %d of %s.\n", subject, done, Plural(len(e.Nodes), "node"))
	}
	if e.Live {
		text += "The key still had a value, which was NOT erased. To erase it too, delete the key and erase again.\n"
	}
	if e.Compacted > 0 {
		text += fmt.Sprintf("Keyspace %s is compacted: reads and watches of revisions before %d fail, for all its keys.\n", e.Keyspace, e.Compacted)
	}
	text += "Out of reach: backups, exports, disk snapshots, former members, what clients have read, and freed disk blocks and memory.\n"
	_, err := io.WriteString(w, text)
	return err
}
