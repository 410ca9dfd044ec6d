package removed

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/original"
	"github.com/meshkv/meshkv/internal/format/reply"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/system"
)

// chunkBytes is how much of a file one call reads.
const chunkBytes = 512 << 10

// Local returns this node's copies of the named keyspace, or of all if name is empty. Only the
// generation and the copies of each result are set.
func (k *Keeper) Local(name string) (all []client.RemovedKeyspace) {
	for f, c := range k.store.all() {
		if f.name == original.Copy && (name == "" || f.Name == name) {
			copies := []client.RemovedCopy{{Node: k.cfg.Name, Writes: c.writes, Bytes: c.size, Saving: c.saving}}
			all = append(all, client.RemovedKeyspace{Name: f.Name, Mode: f.Mode, Generation: f.Number, Copies: copies})
		}
	}
	return all
}

// members returns the other live members that may have a copy.
func (k *Keeper) members() (names []string) {
	for _, m := range k.cfg.Directory.View().Others() {
		if m.Alive() && m.Level >= protocol.Erasures {
			names = append(names, m.Name)
		}
	}
	return names
}

// Locate fills in the copies of each record, by asking all live members. The records must all have the
// given name, unless that is empty.
func (k *Keeper) Locate(ctx context.Context, name string, records []client.RemovedKeyspace) {
	if len(records) == 0 {
		return
	}
	found := k.Local(name)
	for _, r := range k.cfg.Forwarder.CallEach(ctx, k.members(), &client.Call{Op: client.OpRemovedKeyspaces, Keyspace: name}) {
		theirs, _ := reply.Document[[]client.RemovedKeyspace](r.Reply, r.Err) // the result lists only the nodes that answer
		found = append(found, theirs...)
	}
	for i := range records {
		r := &records[i]
		r.Copies = []client.RemovedCopy{}
		for j := range found {
			if system.GenerationOf(&found[j]) == system.GenerationOf(r) {
				r.Copies = append(r.Copies, found[j].Copies...)
			}
		}
		slices.SortStableFunc(r.Copies, func(a, b client.RemovedCopy) int { return cmp.Compare(b.Writes, a.Writes) })
	}
}

// parseGeneration parses the MODE/GENERATION that starts the key of a call, and returns what follows.
func parseGeneration(c *client.Call) (g system.Generation, rest string, err error) {
	mode, rest, _ := strings.Cut(c.Key, "/")
	number, rest, _ := strings.Cut(rest, "/")
	g = system.Generation{Name: c.Keyspace, Mode: client.Mode(mode)}
	if g.Number, err = strconv.ParseUint(number, 10, 64); err != nil {
		return g, "", errPosition
	}
	return g, rest, nil
}

var errPosition = fmt.Errorf("%w: a position in a removed keyspace has the form MODE/GENERATION/OFFSET", client.ErrBadRequest)

// Inspect executes client.OpInspectRemoved. A peer gets only this node's part. The call's key may end
// with /TARGET, the name under which the keyspace is restored.
func (k *Keeper) Inspect(ctx context.Context, c *client.Call, fromPeer bool) (all original.Inventory, err error) {
	g, target, err := parseGeneration(c)
	if err != nil {
		return all, err
	}
	eventual := g.Mode == client.ModeEventual
	if eventual && k.cfg.HasReplica(holdings.ID{Name: g.Name, Gen: g.Number}) {
		all.Pending = []string{k.cfg.Name}
	}
	for f, s := range k.store.all() {
		if f.Generation == g {
			all.Files = append(all.Files, original.File{Node: k.cfg.Name, Name: f.name, Writes: s.writes, Bytes: s.size, Saving: s.saving})
		}
	}
	if fromPeer {
		return all, nil
	}
	k.addSuccessors(&all, g)
	merged := k.cfg.Registry.Merged(g, k.currentEventual(cmp.Or(target, g.Name)))
	if rm := k.cfg.Registry.Removal(g); rm != nil && eventual {
		late, err := k.cfg.Registry.LateSettings(ctx, rm)
		if err != nil {
			return all, err
		}
		if late != rm.Settings {
			all.LateSettings, all.SettingsMerged = &late, slices.Contains(merged, original.SettingsState(late))
		}
	}
	all.Merged = slices.DeleteFunc(merged, original.IsSettingsState)
	members, answered := k.members(), make(map[string]bool)
	for i, r := range k.cfg.Forwarder.CallEach(ctx, members, c) {
		var theirs original.Inventory
		text, err := reply.Document[[]byte](r.Reply, r.Err)
		if err == nil {
			err = json.Unmarshal(text, &theirs)
		}
		answered[members[i]] = err == nil || reply.IsUnknownOperation(err)
		all.Files = append(all.Files, theirs.Files...)
		all.Pending = append(all.Pending, theirs.Pending...)
	}
	for _, m := range k.cfg.Directory.View().PossibleHolders(g.Name) {
		tooOld := m.Healthy() && m.Level < protocol.Erasures
		if eventual && !answered[m.Name] && !tooOld {
			all.Unreached = append(all.Unreached, m.Name)
		}
	}
	return all, nil
}

// Read executes client.OpReadRemoved.
func (k *Keeper) Read(c *client.Call) ([]byte, error) {
	g, rest, err := parseGeneration(c)
	f := file{g, original.Copy}
	if name, offset, named := strings.Cut(rest, "/"); named {
		f.name, rest = original.Name(name), offset
	}
	offset, offsetErr := strconv.ParseInt(rest, 10, 64)
	if err != nil || offsetErr != nil || offset < 0 {
		return nil, errPosition
	}
	if k.cfg.Registry.Removal(g) == nil {
		return nil, errNoRecord(g)
	}
	contents, release, err := k.store.open(f)
	if err != nil {
		return nil, err
	}
	defer release()
	chunk := make([]byte, chunkBytes)
	n, err := contents.ReadAt(chunk, offset)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	return chunk[:n], nil
}

func errNoRecord(g system.Generation) error {
	return fmt.Errorf("%w: the removed keyspace %s was erased, or its history period has ended", client.ErrNotFound, g.Name)
}
