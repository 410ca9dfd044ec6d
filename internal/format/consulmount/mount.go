// Package consulmount defines how a prefix of Consul's keys is stored in an eventual keyspace.
//
// A [Mount] is the gossiped record by which agents route the prefix. A [Fence] is the key in the
// strong keyspace that keeps writers out of the prefix there, and records how far a move has
// come. docs/design/consul-prefix.md explains the protocol.
package consulmount

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/program"
)

// Registry is the system keyspace that holds the mounts, each under MountKey and the ID of its
// eventual keyspace. Older versions read such a key as a setting that they never look up.
const (
	Registry = "_keyspaces"
	MountKey = Registry + "/consul/"
	// LinkKey, followed by the name of a keyspace and a slash, starts the keys of the records that say
	// where its values were copied from. A thaw replaces a returned mount with such a record.
	LinkKey = Registry + "/links/"
)

// A Mount says that the Consul key Prefix+X is the key X of an eventual keyspace.
type Mount struct {
	Keyspace string `json:"keyspace"`
	Strong   string `json:"strong"` // the strong keyspace that has Consul's other keys
	Prefix   string `json:"prefix"`
	State    State  `json:"state"`
	// Copied identifies the writes that copied the keys into Keyspace. A mount can reach a node
	// before they do, so every read and write waits for them.
	Copied client.Token `json:"copied,omitempty"`
}

// A State says how agents treat the prefix of a Mount.
type State string

// The states of a mount.
const (
	Active    State = "active"    // the eventual keyspace serves reads and writes
	Returning State = "returning" // it serves reads, and writes wait
	Returned  State = "returned"  // the strong keyspace serves the prefix; the eventual one is a frozen copy
)

// Routes reports whether the eventual keyspace serves the prefix. It is false for the zero Mount.
func (m Mount) Routes() bool { return m.State == Active || m.State == Returning }

// InheritedFence returns the fence that a new strong keyspace gets for a mount that routes.
func (m Mount) InheritedFence() Fence {
	if m.State == Returning {
		return Fence{Keyspace: m.Keyspace, Phase: Collecting, Thaw: true, Inherited: true}
	}
	return Fence{Keyspace: m.Keyspace, Phase: InEventual, Inherited: true}
}

// DefaultStrong is the strong keyspace that has Consul's keys, unless the operator chooses another.
const DefaultStrong = "consul"

// MoveCommand returns the command that moves a prefix from the keyspace strong to an eventual
// keyspace. The prefix "none" moves it back.
func MoveCommand(keyspace, strong, prefix string) string {
	command := fmt.Sprintf("meshkv keyspace set %s --consul-prefix %s", keyspace, prefix)
	if strong != DefaultStrong {
		command += " --consul-keyspace " + strong
	}
	return command
}

// Overlaps reports whether some key has both prefixes.
func Overlaps(a, b string) bool { return strings.HasPrefix(a, b) || strings.HasPrefix(b, a) }

// maxPrefix limits the length of a mount's prefix in bytes.
const maxPrefix = 256

// CheckPrefix returns an error that matches client.ErrBadRequest unless prefix can be mounted.
func CheckPrefix(prefix string) error {
	isDirectory := strings.HasSuffix(prefix, "/") && !strings.Contains("/"+prefix, "//")
	if !isDirectory || len(prefix) > maxPrefix || strings.ToValidUTF8(prefix, "") != prefix {
		return fmt.Errorf("%w: a Consul prefix must look like app/ or team/app/, with a slash at the end and at most %d bytes", client.ErrBadRequest, maxPrefix)
	}
	if strings.HasPrefix(prefix, Reserved) {
		return errReserved
	}
	return nil
}

// A Fence is the value of the key program.FenceKey+PREFIX in the strong keyspace.
type Fence struct {
	Keyspace string `json:"keyspace"` // the eventual keyspace
	Phase    Phase  `json:"phase"`
	// Replace means that the eventual keyspace is a frozen copy from an earlier move.
	Replace bool `json:"replace,omitempty"`
	// Thaw means that a move has frozen the eventual keyspace, as opposed to an operator.
	Thaw   bool         `json:"thaw,omitempty"`
	Copied client.Token `json:"copied,omitempty"` // as in Mount; only in the phase Both
	// Inherited means that the prefix has moved out of an earlier strong keyspace with this name.
	Inherited bool `json:"inherited,omitempty"`
}

// A Phase says which keyspace has the current keys of a fenced prefix.
type Phase string

// The phases of a fence. A move goes from InStrong through Both to InEventual. A move back goes
// through Collecting to InStrong.
const (
	InStrong   Phase = "in-strong"
	Both       Phase = "both" // the copy is complete, and agents may write to it
	InEventual Phase = "in-eventual"
	Collecting Phase = "collecting" // the strong keyspace has some of the keys
)

// Emptied reports whether a read of the prefix in the strong keyspace would miss keys.
func (f Fence) Emptied() bool { return f.Phase != InStrong && f.Phase != Both }

// Fences is the range of the strong keyspace that holds the fences. It may also hold ordinary keys.
func Fences() client.TxnGet {
	return client.TxnGet{Key: program.FenceKey, End: client.PrefixEnd(program.FenceKey)}
}

// ParseFence decodes the value of a fence; see program.FencedPrefix.
func ParseFence(e *client.StrongEntry) (f Fence, err error) {
	if err := json.Unmarshal(e.Value, &f); err != nil {
		return Fence{}, fmt.Errorf("parse the fence %q: %w", e.Key, err)
	}
	return f, nil
}
