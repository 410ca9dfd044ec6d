package repair

import (
	"context"
	"strconv"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/managed"
	"github.com/meshkv/meshkv/internal/model/program"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// An Entry holds what the planner does not know about a key of a strong keyspace.
type Entry struct {
	Mod uint64 // the revision of the current entry, or 0
	// LockIndex is the highest that the key is known to have had. A lower one would be given to a
	// second holder.
	LockIndex uint64
}

// FlagsPath returns the path under which the planner sees a strong key with Consul's flags, so that
// values with different flags differ.
func FlagsPath(flags uint64) string { return strconv.FormatUint(flags, 10) }

// Strong is the [Store] of a strong keyspace. It executes a call in that keyspace.
type Strong func(context.Context, *client.StrongCall) (client.StrongReply, error)

// Apply implements [Store]. Each write has its own condition, so a key that has changed does not stop
// the others. Apply stores the revision and the owner of such a key in its write.
func (call Strong) Apply(ctx context.Context, batch []*Write) (applied []bool, err error) {
	steps := make([]program.Step, len(batch))
	for i, w := range batch {
		steps[i] = w.Step()
	}
	done, err := call(ctx, &client.StrongCall{Kind: client.CallProgram, Program: &program.Program{Steps: steps}})
	if err != nil {
		return nil, err
	}
	for i, r := range done.Outcome.Results {
		applied = append(applied, r.Status == program.OK)
		if r.Status != program.OK {
			batch[i].observe(r.Entries)
		}
	}
	return applied, nil
}

// Step returns the step that executes w in a strong keyspace.
func (w *Write) Step() program.Step {
	s := program.Step{Op: program.OpDelete, Key: w.Key, If: program.IfMod, Mod: w.Entry.Mod, Return: program.ReturnOld, NoValues: true}
	if w.Action == undo.Delete {
		return s
	}
	want := w.Want.Parts[0]
	s.Op, s.Value = program.OpSet, want.Value
	s.Flags, _ = strconv.ParseUint(want.Path, 10, 64) // see FlagsPath
	if w.Want.Deadline != 0 {
		s.Expiry = program.Expiry{Kind: program.At, Millis: w.Want.Deadline}
	}
	switch {
	case w.Want.Deadline == 0:
		s.LockIndex = w.Entry.LockIndex
	case w.WantOwner == managed.RenewedNX:
		s.LockIndex = program.RenewedMark
	case w.WantOwner == managed.SetNX && w.Entry.LockIndex == program.RenewedMark:
		s.LockIndex = program.NXMark
	case w.WantOwner == managed.SetNX: // any other key with a TTL would become a lock
		s.LockIndex = w.Entry.LockIndex
	}
	return s
}

// observe records the entry, if any, that a failed condition has found.
func (w *Write) observe(found []program.Entry) {
	w.Exists, w.Owner, w.Entry.Mod = false, managed.Plain, 0
	for _, e := range found {
		w.Exists, w.Entry = true, Entry{Mod: e.Mod, LockIndex: max(w.Entry.LockIndex, e.LockIndex)}
		w.Owner = managed.Classify(managed.Entry{Key: e.Key, Bound: e.Session != 0, HasTTL: e.Expires != 0, Flags: e.Flags, LockIndex: e.LockIndex})
	}
}
