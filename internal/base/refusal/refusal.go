// Package refusal keeps a note in a data directory while the cluster refuses its node, because
// another machine has the node's name or the node was revoked. The node exits in that case, and
// the note tells other processes on the machine, also after a reboot.
//
// The file holds the node's name, a line break, and the reason.
package refusal

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/meshkv/meshkv/internal/base/durable"
)

const file = "refused"

// Record notes that the cluster has refused the named node.
func Record(dir, node, reason string) error {
	return durable.ReplaceFile(filepath.Join(dir, file), []byte(node+"\n"+reason+"\n"))
}

// Reason returns why the cluster has refused the named node, or "" if dir has no such note.
func Reason(dir, node string) string {
	text, _ := os.ReadFile(filepath.Join(dir, file)) // usually there is none
	if reason, ok := strings.CutPrefix(string(text), node+"\n"); ok {
		return strings.TrimSpace(reason)
	}
	return ""
}

// Clear deletes the note.
func Clear(dir string) error { return os.Remove(filepath.Join(dir, file)) }
