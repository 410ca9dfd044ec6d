// Package original describes the files that nodes keep of a removed keyspace, and merges the replicas
// that they hold. docs/design/erasure.md has the design.
//
// The *copy* of a removed keyspace is a backup, which every version since 0.5 can restore. The other
// files hold what a backup cannot express, or what version 0.5 must not restore.
package original

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
)

// A Name identifies a file among those of one removed keyspace.
type Name string

const (
	// Copy is the backup of the keyspace.
	Copy Name = ""
	// NXKeys is a backup of the keys that SET NX has written with a TTL, which the copy omits.
	NXKeys Name = "nx"

	// A file of cells has one of these prefixes, and then a hash of the replica's version vector.
	wholePrefix = "cells-" // all cells
	latePrefix  = "late-"  // the cells that the removing node had not seen
)

var validName = regexp.MustCompile(`^(|` + string(NXKeys) + `|(` + wholePrefix + `|` + latePrefix + `)[0-9a-f]{16})$`)

// CellsName returns the name of the file that has the cells of a replica, or only the late ones.
func CellsName(clock *crdt.Clock, whole bool) Name {
	enc := crdt.NewEncoder()
	enc.Dots(Writes(clock))
	prefix := latePrefix
	if whole {
		prefix = wholePrefix
	}
	return Name(fmt.Sprintf("%s%016x", prefix, xxhash.Sum64(enc.Bytes())))
}

// Valid reports whether this version knows files with the name n.
func (n Name) Valid() bool { return validName.MatchString(string(n)) }

// Whole reports whether the file has all cells of a replica.
func (n Name) Whole() bool { return strings.HasPrefix(string(n), wholePrefix) }

// State returns a text that is equal for the cells of replicas that had the same writes. It is empty
// if the file has no cells.
func (n Name) State() string {
	_, hash, _ := strings.Cut(string(n), "-")
	return hash
}

// IsState reports whether a file of cells can have the given [Name.State].
func IsState(state string) bool { return Name(wholePrefix + state).Valid() }

// settingsPrefix starts a result of SettingsState.
const settingsPrefix = "settings-"

// SettingsState returns the state under which a restore records that it has handled late settings.
func SettingsState(s client.KeyspaceSettings) string {
	text, _ := json.Marshal(s) // settings always marshal
	return fmt.Sprintf("%s%016x", settingsPrefix, xxhash.Sum64(text))
}

// IsSettingsState reports whether state can be a result of [SettingsState].
func IsSettingsState(state string) bool {
	hash, ok := strings.CutPrefix(state, settingsPrefix)
	return ok && IsState(hash)
}

// Writes returns the writes that a version vector lists.
func Writes(clock *crdt.Clock) (all crdt.Dots) {
	for _, inc := range clock.Incs() {
		all = append(all, clock.Entry(inc).Dots(inc)...)
	}
	return all
}

// A File is one file at one node.
type File struct {
	Node   string `json:"node"`
	Name   Name   `json:"name"`
	Writes uint64 `json:"writes"` // as in client.RemovedCopy
	Bytes  int64  `json:"bytes"`
	Saving bool   `json:"saving,omitempty"`
}

// An Inventory is the result of client.OpInspectRemoved.
type Inventory struct {
	Files []File `json:"files"`
	// Pending lists the nodes that still have their replica, and Unreached those that may have one, but
	// have not answered.
	Pending   []string `json:"pending,omitempty"`
	Unreached []string `json:"unreached,omitempty"`

	// These fields have the mode of each keyspace that has the name now. A stub was created by its first
	// use, and a deliberate keyspace on purpose.
	Stubs      []client.Mode `json:"stubs,omitempty"`
	Deliberate []client.Mode `json:"deliberate,omitempty"`

	// LateSettings is not nil if a node that was cut off has changed the settings. SettingsMerged is true
	// if an earlier restore into the target has handled that change.
	LateSettings   *client.KeyspaceSettings `json:"late_settings,omitempty"`
	SettingsMerged bool                     `json:"settings_merged,omitempty"`

	// Merged lists the states, as in [Name.State], whose writes earlier restores have given the target.
	Merged []string `json:"merged,omitempty"`
}
