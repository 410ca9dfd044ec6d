package history

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/backup/repair"
	"github.com/meshkv/meshkv/internal/base/undolog"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/managed"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/internal/model/revert"
	"github.com/meshkv/meshkv/internal/model/undo"
	"github.com/meshkv/meshkv/node/holdings"
)

// pageWrites is how many keys one call of client.OpUndo writes at most.
const pageWrites = 2000

// maxOtherClients limits undo.Result.OtherClients.
const maxOtherClients = 10

var undoID = regexp.MustCompile(`^[a-z0-9]{1,16}$`)

// isUndo reports whether the history records the writes of an undo under this client name.
func isUndo(name string) bool {
	return strings.HasPrefix(name, "undo-") || strings.Contains(name, "+undo-")
}

// An undoer answers client.OpPlanUndo and client.OpUndo for one page of keys. Both plan the page in
// the same way, so no plan crosses the wire, and a client cannot have arbitrary cells written.
type undoer struct {
	*reader
	keeper         *Keeper
	result         undo.Result
	request        *undo.Request // in result
	sinceMs        int64         // the time of the oldest change to select
	keys           []plannedKey
	large          *largeKey // the last of keys, if the page writes only a part of it
	consul         consulUndo
	missedInPeriod func() (bool, error) // as in coverage, which is set only at the end of the page
	// spansRemoval is true if the period reaches back to a removed keyspace with the same name. Any change
	// that creates a value before the last restore has ended may then be a restore that the history has not marked.
	spansRemoval bool
}

// A plannedKey is a key that is written or listed.
type plannedKey struct {
	repair.Write
	strong   strongKey
	indirect bool // see stepNotes

	haveFlags, wantFlags uint64 // the Consul flags of Have and Want
}

// undo fills the page of r.
func (k *Keeper) undo(ctx context.Context, r *reader) (err error) {
	o, writes := cmp.Or(r.call.Past, new(client.PastOptions)), r.call.Op == client.OpUndo
	foreignCursor := r.start.Node != "" && r.start.Node != o.Node // two servers would pass the call back and forth
	switch {
	case o.Undo == nil, o.Undo.Pinned && (o.Node == "" || foreignCursor), writes && (!o.Undo.Pinned || !undoID.MatchString(o.Undo.Write.ID)):
		return fmt.Errorf("%w: an undo needs the request that its plan has returned", client.ErrBadRequest)
	case o.Undo.Pinned && o.Node != r.Node: // another server of a strong keyspace may know other authors
		r.Past, err = k.ask(ctx, o.Node, r.call)
		return err
	}
	u := &undoer{reader: r, keeper: k, result: undo.Result{Request: *o.Undo, SparesMoves: true}, sinceMs: r.start.AtMs}
	u.request, r.Undo = &u.result.Request, &u.result
	defer u.closeLarge()
	if u.request.Rollback {
		u.sinceMs++
	}
	reach, ok := r.log.Reach()
	if ok && u.sinceMs < reach.Start.ToMs {
		agedOut := reach.Trimmed && !reach.Evicted // a large restore may have evicted its own start
		u.spansRemoval = !agedOut && k.reusesName(idOf(r.log))
	}
	r.query.AtMs, r.query.Exact = r.start.AtMs-1, u.request.OneKey
	u.missedInPeriod = sync.OnceValues(func() (bool, error) { return r.log.MissedWrites(ctx, r.query) })
	if u.continues && u.request.Counters == nil {
		r.query.Predecessor = r.removed
	}
	if err := u.pin(ctx); err != nil {
		return err
	}
	if u.request.Counters != nil {
		return u.setCounters(ctx, writes)
	}
	if err := u.openConsul(ctx); err != nil {
		return err
	}
	if err := u.plan(ctx, writes); err != nil {
		return err
	}
	if writes {
		err = u.execute(u.withOwnName(ctx), nil)
	}
	if writes && err == nil {
		u.endLarge()
	}
	u.list(writes)
	if err == nil {
		u.parkConsul()
	}
	return err
}

// reusesName reports whether a removed keyspace has had the name of id.
func (k *Keeper) reusesName(id holdings.ID) bool {
	if !isStrong(id) {
		return followsRemoval(id)
	}
	e, _ := k.cfg.Strong.Entry(id.Name)
	return e.Keyspace.Gen > 1
}

// plan sets u.keys, and ends the page.
func (u *undoer) plan(ctx context.Context, writes bool) error {
	if writes {
		if resumed, err := u.resumeLarge(); resumed {
			return err
		}
	}
	countsAll := u.request.Rollback && !writes
	changedOnly := !u.request.Rollback || writes && u.request.Write.Deletes // a key expires without a change
	err := u.eachKey(ctx, changedOnly, func(t *undolog.Timeline) (bool, error) {
		next := cursor{Key: t.Key}
		if writes && len(u.keys) == pageWrites {
			u.continueAt(next)
			return false, nil
		}
		if u.full(next) {
			return false, nil
		}
		k, selected, err := u.planKey(ctx, t)
		if err == nil && u.large != nil {
			err = u.startLarge(&k, writes)
		}
		if err != nil {
			return false, err
		}
		switch {
		case u.large != nil: // endLarge ends the page
			u.keys = append(u.keys, k)
			return false, nil
		case writes && u.request.Write.Deletes && !u.frees(&k.Write):
		case k.Action != "" || k.Skipped != "":
			u.keys, u.bytes = append(u.keys, k), u.bytes+k.size()
		case selected && !countsAll, countsAll && k.Exists:
			u.result.Equal++
		}
		return true, nil
	})
	if i := slices.IndexFunc(u.coverage.Gaps, func(g undolog.Gap) bool { return g.ToMs >= u.sinceMs }); u.request.Rollback && i >= 0 {
		return errNoHistory(u.call.Keyspace, "at node "+u.Node+", "+u.coverage.Gap)
	} else if u.request.Rollback {
		u.Gap, u.Gaps = "", nil
	}
	return err
}

// planKey also reports whether the key has a selected change.
func (u *undoer) planKey(ctx context.Context, t *undolog.Timeline) (k plannedKey, selected bool, err error) {
	source := managed.Repair{Source: managed.History, NXKeys: u.request.NXKeys}
	k.Key, k.strong.repair = t.Key, source
	u.consul.spared = false
	if u.consul.coversFlags && t.Key == consulmount.FlagsKey {
		k.Plan, k.Owner, k.WantOwner = u.planFlagsMap(), managed.ConsulFlags, managed.ConsulFlags
		return k, false, nil
	}
	r := stepReader{undoer: u, keepsSteps: u.consul.changedFlags(t.Key) != nil}
	t.Keeps = u.keeps
	if u.space != nil {
		r.convert = k.strong.convert
	}
	var live []*crdt.Cell
	if !t.Large() {
		live = r.cells(t.Live)
		k.Plan = revert.Key(live, r.steps(t), u.Now.UnixMilli())
	}
	if t.Large() {
		k.Plan, err = u.planLarge(ctx, t, &r)
	}
	if u.request.Merge && k.Merged != nil {
		k.Plan = *k.Merged
	}
	selected = r.selected
	if u.request.ConsulOnly && !isConsulKey(&k.Write) {
		return plannedKey{}, false, err
	}
	if u.request.Rollback && !selected && k.Skipped != undo.Expired {
		k.Plan = revert.Plan{Exists: k.Exists}
	}
	u.attachFlags(&k, live, &r)
	if r.afterRemoval && k.Skipped == undo.Unknown {
		k.Skipped = undo.Restored
	}
	if u.space != nil {
		k.completeStrong(live, u.request.Fences)
	} else {
		k.Owner = managed.ClassifyEventual(k.Key)
		k.WantOwner = k.Owner
	}
	k.Protect(source)
	if k.Skipped == undo.Bound && !k.Exists && k.Want.Deadline > u.Now.UnixMilli() { // the table may have more specific advice
		k.Skipped = cmp.Or(k.WantOwner.Obstacle(source, managed.Create), k.Skipped)
	}
	if err == nil && u.request.Client == "" && r.lacksHistoryOfUndo(k.Action) {
		var missed bool
		if missed, err = u.missedInPeriod(); missed {
			k.Skip(undo.Undone)
		}
	}
	u.result.AtStart += r.atStart
	k.indirect = r.indirect
	if k.Action != "" {
		u.result.Restores += r.restores
		u.result.RestoredMs = max(u.result.RestoredMs, r.restoredMs)
	}
	u.consul.note(&k)
	return k, selected, err
}

// noteClient adds the client of a change to the result, if the request selects another one.
func (u *undoer) noteClient(name string) {
	others := &u.result.OtherClients
	if differs := u.request.Client != "" && name != "" && name != u.request.Client; differs && len(*others) < maxOtherClients && !slices.Contains(*others, name) {
		*others = append(*others, name)
	}
}

// size estimates how many bytes k takes in a page.
func (k *plannedKey) size() int {
	n := 3*itemBytes + 2*len(k.Key)
	for _, c := range slices.Concat(k.Have.Parts, k.Want.Parts) {
		n += len(c.Path) + len(c.Value)
	}
	return n
}

// list adds u.keys to the result.
func (u *undoer) list(executed bool) {
	for _, k := range u.keys {
		listed := undo.Key{Key: k.Key, Action: k.Action, Current: describeValue(k.Have), Then: describeValue(k.Want)}
		if k.Action != "" {
			if k.Exists && k.Action == undo.Put && k.haveFlags != k.wantFlags {
				listed.Current += fmt.Sprintf(" (flags %d)", k.haveFlags)
				listed.Then += fmt.Sprintf(" (flags %d)", k.wantFlags)
			}
			if !executed && k.Have.Kind == crdt.KindRegister && k.Want.Kind == crdt.KindRegister {
				if have, want := k.Have.Parts[0].Value, k.Want.Parts[0].Value; display.Truncated(have) || display.Truncated(want) {
					listed.CurrentValue, listed.ThenValue = have, want
				}
			}
			listed.Indirect = k.indirect && !u.request.Rollback && u.coverage.MissedWrites()
			u.result.Keys = append(u.result.Keys, listed)
			if k.Want.Kind == crdt.KindCounter && u.keeper.cfg.Level() < protocol.CounterRepairs {
				u.result.PlainCounters = true
			}
		}
		// The pass for the deletes leaves the skipped keys to the second pass, which sees them again.
		if k.Skipped != "" && !(executed && u.request.Write.Deletes) {
			u.result.Keys = append(u.result.Keys, undo.Key{Key: k.Key, Action: undo.Skip, Reason: k.Skipped, Current: listed.Current})
		}
	}
	u.result.Unreachable = append(u.result.Unreachable, u.unreachable()...) // awaitReplicas may have found more
}

// unreachable returns the nodes that may replicate an eventual keyspace, and are suspect or have failed.
func (u *undoer) unreachable() (names []string) {
	if u.space != nil {
		return nil
	}
	for _, m := range u.keeper.cfg.Directory.View().PossibleHolders(u.call.Keyspace) {
		if !m.Healthy() {
			names = append(names, m.Name)
		}
	}
	return names
}

// describeValue returns one short line, or "" if there is no value.
func describeValue(v revert.Value) string {
	const maxParts = 16 // more than fit in the line
	var parts []string
	for _, c := range v.Parts[:min(len(v.Parts), maxParts)] {
		switch v.Kind {
		case crdt.KindRegister:
			return cmp.Or(display.Shorten(c.Value), `""`)
		case crdt.KindSet:
			parts = append(parts, c.Path)
		case crdt.KindMap:
			parts = append(parts, strings.Join(crdt.FieldsOf(c.Path), ".")+"="+display.Shorten(c.Value))
		case crdt.KindLog:
			parts = append(parts, display.Shorten(c.Value))
		}
	}
	switch v.Kind {
	case 0:
		return ""
	case crdt.KindCounter:
		parts = []string{display.Int(v.Number)}
	case crdt.KindFlag, crdt.KindInverseFlag:
		parts = []string{[...]string{"disabled", "enabled"}[v.Number]}
	}
	text := strings.TrimSpace(v.Kind.String() + " " + display.Shorten([]byte(strings.Join(parts, ", "))))
	if v.Others > 0 {
		text += " (" + display.Thousands(v.Others) + " unchanged)"
	}
	return text
}
