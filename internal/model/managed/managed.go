// Package managed says what a repair may do with the records that features keep among users' keys.
// The repairs are undo, rollback, restore and import.
//
// [Classify] finds the kind of a record, and [Kind.Obstacle] looks it up in one table. The package
// performs no I/O.
package managed

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"strings"

	"github.com/meshkv/meshkv/internal/model/program"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// FilesPrefix starts the keys of "meshkv files" in an eventual keyspace. A directory's name and a
// slash follow it.
const FilesPrefix = "~meshkv/files/"

// FilesChunks follows the directory's name and its slash in the key of a chunk.
const FilesChunks = "chunks/"

// LastStartSuffix follows the name of a lock in the key of a [LastStart].
const LastStartSuffix = ".once-per"

// The reserved keys of an eventual keyspace that serves a Consul prefix; see package consulmount.
const (
	ConsulFolderKey = "~meshkv/consul-folder"
	ConsulFlagsKey  = "~meshkv/consul-flags"
	ConsulCopiesKey = "~meshkv/consul-copies"
)

// ConsulHash returns the form in which the maps ConsulFlagsKey and ConsulCopiesKey store a key or a value.
func ConsulHash(b []byte) string {
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:16])
}

// Moved is the reason for leaving alone what a move of a Consul prefix has written, or what was gone by then.
const Moved undo.Reason = "a move of the Consul prefix has written it, or came after its change; no undo reaches back beyond a move"

// consulSemaphore is the value of Flags with which Consul's clients mark the keys of a semaphore.
// The key that lists the holders has no lease session.
const consulSemaphore = 0xe0f69a2baa414de0

// A Kind says which feature owns a record.
type Kind uint8

// The kinds.
const (
	Plain      Kind = iota // a user's key
	Bound                  // a key that ends with a lease session
	ConsulLock             // a Consul key that a lease session has acquired
	Semaphore              // a key of a Consul semaphore
	// SetNX is a key that Redis's SET NX or SETNX has written, and that has a TTL. Nothing tells
	// a lock from an idempotency key.
	SetNX
	RenewedNX // a key of the kind SetNX that a plain SET has renewed
	Fence     // the mark of a Consul prefix that is in an eventual keyspace
	Push      // a push of "meshkv files", or a host's report
	PushChunk // contents of pushed files, named by their hash
	LastStart // the time at which a job of "meshkv lock --once-per" has last started

	ConsulFolder // the Consul key that equals a moved prefix
	// ConsulFlags holds the flags of all keys under a moved prefix. A repair writes the field of
	// each key that it writes, and leaves the other fields alone.
	ConsulFlags
	ConsulCopies // lists the keys that an unfinished move has added, and that reversing it deletes
)

// An Entry is what [Classify] needs to know of a key in a strong keyspace.
type Entry struct {
	Key              string
	Bound, HasTTL    bool
	Flags, LockIndex uint64
}

// Classify returns the kind of a key in a strong keyspace.
func Classify(e Entry) Kind {
	_, isFence := program.FencedPrefix(e.Key, e.LockIndex)
	switch {
	case isFence:
		return Fence
	case e.Flags == consulSemaphore:
		return Semaphore
	case e.Bound && e.LockIndex != 0:
		return ConsulLock
	case e.Bound:
		return Bound
	case e.HasTTL && e.LockIndex == program.RenewedMark:
		return RenewedNX
	case e.HasTTL && e.LockIndex != 0:
		return SetNX
	case strings.HasSuffix(e.Key, LastStartSuffix):
		return LastStart
	}
	return Plain
}

// ClassifyEventual returns the kind of a key in an eventual keyspace. Ephemeral contents need no
// kind, because no repair can write them.
func ClassifyEventual(key string) Kind {
	switch key {
	case ConsulFolderKey:
		return ConsulFolder
	case ConsulFlagsKey:
		return ConsulFlags
	case ConsulCopiesKey:
		return ConsulCopies
	}
	rest, ok := strings.CutPrefix(key, FilesPrefix)
	if !ok {
		return Plain
	}
	if _, record, _ := strings.Cut(rest, "/"); strings.HasPrefix(record, FilesChunks) {
		return PushChunk
	}
	return Push
}

// A Source is where a repair finds the earlier state.
type Source uint8

// The sources.
const (
	History Source = iota // undo, and rollback to a time
	File                  // restore, import, and rollback to an export
)

// An Action is what a repair would do with a record.
type Action uint8

// The actions.
const (
	Create Action = iota // the key is missing
	Overwrite
	Delete
)

// A Repair describes a command.
type Repair struct {
	Source Source
	// NXKeys is true if the user has asked for the missing keys of the kind SetNX.
	NXKeys bool
}

// sources is a set of the values of Source.
type sources uint8

const (
	never  sources = 0
	saved          = sources(1 << File)
	always         = saved | 1<<History
)

// rules lists, for each kind, the sources that may take each action, and why the others may not.
var rules = [...]struct {
	allowed [Delete + 1]sources
	reason  undo.Reason
}{
	Plain:      {[...]sources{Create: always, Overwrite: always, Delete: always}, ""},
	Bound:      {[...]sources{Create: never, Overwrite: saved, Delete: never}, undo.Bound},
	ConsulLock: {[...]sources{Create: never, Overwrite: never, Delete: never}, undo.Bound},
	Semaphore:  {[...]sources{Create: saved, Overwrite: never, Delete: never}, undo.Bound},
	SetNX:      {[...]sources{Create: saved, Overwrite: never, Delete: never}, undo.Bound},
	RenewedNX:  {[...]sources{Create: always, Overwrite: never, Delete: never}, undo.Bound},
	Fence:      {[...]sources{Create: never, Overwrite: never, Delete: never}, undo.Fenced},
	// A host never goes back to an older push by itself, so removing a push would split the fleet.
	Push:      {[...]sources{Create: always, Overwrite: never, Delete: never}, undo.Pushed},
	PushChunk: {[...]sources{Create: always, Overwrite: always, Delete: never}, undo.Pushed},
	LastStart: {[...]sources{Create: always, Overwrite: never, Delete: never}, undo.Started},

	ConsulFolder: {[...]sources{Create: always, Overwrite: always, Delete: always}, ""},
	ConsulFlags:  {[...]sources{Create: always, Overwrite: always, Delete: always}, ""},
	ConsulCopies: {[...]sources{Create: never, Overwrite: never, Delete: never}, Moved},
}

// Obstacle says why the repair r must not take an action on a record, or returns "" if it may. k is
// the kind of the current record or, for Create, of the earlier one.
func (k Kind) Obstacle(r Repair, a Action) undo.Reason {
	switch rule := &rules[k]; {
	case rule.allowed[a]&(1<<r.Source) != 0:
		return ""
	case k != SetNX || a != Create:
		return rule.reason
	case r.NXKeys:
		return ""
	}
	return undo.MissingNX
}

// Obstacle is like [Kind.Obstacle], given the kinds of both the current and the wanted record. The
// history knows the kinds that a value has had at any time, so there the wanted record protects the key too.
func Obstacle(r Repair, a Action, have, want Kind) undo.Reason {
	switch {
	case a == Create:
		return want.Obstacle(r, a)
	case r.Source == History && want != RenewedNX:
		return cmp.Or(have.Obstacle(r, a), want.Obstacle(r, a))
	}
	return have.Obstacle(r, a)
}

// ActionOf returns the action that changes a key from its current to its wanted state.
func ActionOf(exists, wanted bool) Action {
	switch {
	case !exists:
		return Create
	case wanted:
		return Overwrite
	}
	return Delete
}
