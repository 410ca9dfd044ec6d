package display

import (
	"cmp"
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
	} else if e.Removed {
		subject = "the removed " + subject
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
	text += "Out of reach: backups, exports, disk snapshots, former members, what clients have read or copied, and freed disk blocks and memory.\n"
	_, err := io.WriteString(w, text)
	return err
}

// copyReasons explains each client.CopyReason.
var copyReasons = map[client.CopyReason]string{
	client.CopyConsulPrefix: "a Consul prefix has moved between the two keyspaces",
	client.CopyRestored:     "one keyspace was restored from the other",
	client.CopyShadowed:     "an eventual and a strong keyspace have the same name",
	client.CopyRemoved:      "it can still be restored",
}

// ErasureCopy warns that an erasure has left c alone. The text ends with the command that erases c.
func ErasureCopy(c client.ErasureCopy) string {
	subject := "keyspace " + c.Keyspace
	if c.Key != "" {
		subject = c.Keyspace + "/" + c.Key
	}
	address := ShellQuote(subject)
	var advice string
	const everywhere = "only if these values must disappear everywhere, "
	switch {
	case c.Keyspace == "":
		subject = "a keyspace that you may not read"
		advice = "an administrator of the cluster can list it with 'meshkv erase --status'"
	case c.Reason == client.CopyRemoved:
		subject = "a removed keyspace named " + c.Keyspace
		advice = everywhere + "run: meshkv erase " + c.Keyspace + " --removed"
	case c.Current && (c.Key == "" || c.Reason == client.CopyShadowed): // a shadowed keyspace rejects deletes
		advice = everywhere + "and you need none of the keys of " + c.Keyspace + ", run: meshkv keyspace rm " + c.Keyspace + " --erase"
	case c.Key == "":
		advice = everywhere + "turn its history off, which erases the past values of all its keys and keeps the current ones; to do so, run: meshkv keyspace set " + c.Keyspace + " --history 0"
	case c.Current:
		del := "meshkv del " + address
		if c.Frozen {
			del += " --override"
		}
		advice = "its current value may be a copy; read it, and if it is the value to erase, run: " + del + " && meshkv erase " + address
	default:
		advice = "to erase its past values and keep the current one, run: meshkv erase " + address
	}
	reason := cmp.Or(copyReasons[c.Reason], string(c.Reason))
	return fmt.Sprintf("warning: %s is NOT erased, and may have the same values (%s); %s", subject, reason, advice)
}
