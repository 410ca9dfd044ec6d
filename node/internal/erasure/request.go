package erasure

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/format/reply"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/node/internal/forward"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/system"
)

// recordPollInterval is how often a node checks whether an erasure that a peer has recorded has arrived.
const recordPollInterval = 20 * time.Millisecond

// Current returns the keyspace that a client's name refers to. If that name is free, it returns the last
// keyspace that had it, and removed is true.
func (e *Eraser) Current(address string) (g system.Generation, removed bool, err error) {
	name, eventualOnly := strings.CutSuffix(address, client.EventualSuffix)
	if err := system.CheckUserName(name); err != nil {
		return g, false, err
	}
	life, isEventual := e.cfg.Replicas.Life(name)
	entry, wasStrong := e.cfg.Strong.Entry(name)
	wasStrong = wasStrong && !eventualOnly
	strong := system.Generation{Name: name, Mode: client.ModeStrong, Number: entry.Keyspace.Gen}
	eventual := system.Generation{Name: name, Mode: client.ModeEventual, Number: life.Generation}
	switch {
	case wasStrong && !entry.Keyspace.Removed:
		return strong, false, nil
	case isEventual:
		return eventual, false, nil
	case wasStrong:
		return strong, true, nil
	case life.Generation > 0:
		eventual.Number--
		return eventual, true, nil
	}
	return g, false, e.cfg.Replicas.MissingError(name)
}

// Record adds an erasure to the keyspace registry, and sets its ID, its time and the earlier keyspace.
func (e *Eraser) Record(ctx context.Context, erasure *system.Erasure) error {
	erasure.ID, erasure.At = rand.Text(), e.cfg.Now()
	if !erasure.Implied && erasure.Earlier == nil {
		erasure.Earlier = e.removedInOtherMode(erasure.Generation)
	}
	defer wait.Notify(e.wake)
	return e.cfg.Registry.PutErasure(ctx, erasure, e.cfg.Writer != nil)
}

// removedInOtherMode returns the last removed keyspace with g's name and the other mode, or nil.
func (e *Eraser) removedInOtherMode(g system.Generation) *system.Generation {
	if g.Mode == client.ModeEventual {
		if entry, _ := e.cfg.Strong.Entry(g.Name); entry.Keyspace.Removed {
			return &system.Generation{Name: g.Name, Mode: client.ModeStrong, Number: entry.Keyspace.Gen}
		}
	} else if life, _ := e.cfg.Replicas.Life(g.Name); life.Generation > 0 {
		return &system.Generation{Name: g.Name, Mode: client.ModeEventual, Number: life.Generation - 1}
	}
	return nil
}

// Erase starts to erase the past values of a key. That takes a replica of the keyspace, so a node
// without one forwards the request, unless it came from a peer.
//
// An empty key starts an implied erasure of all keys. In an eventual keyspace, that needs no replica,
// because turning the history off must work while none is reachable.
func (e *Eraser) Erase(ctx context.Context, address, key string, fromPeer bool) (*system.Erasure, error) {
	g, removed, err := e.Current(address)
	if err != nil {
		return nil, err
	}
	erasure := &system.Erasure{Generation: g, Key: []byte(key), Removed: removed, Implied: key == ""}
	local := removed
	if !removed {
		if local, err = e.describe(ctx, erasure); err != nil {
			return nil, err
		}
	}
	switch {
	case local, erasure.Implied && g.Mode == client.ModeEventual:
		return erasure, e.Record(ctx, erasure)
	case fromPeer:
		return nil, fmt.Errorf("%w: this node has no replica of keyspace %s that has completed its initial sync", client.ErrUnavailable, g.Name)
	}
	return e.forward(ctx, g, &client.Call{Op: client.OpErase, Keyspace: address, Key: key})
}

// EraseRemoved starts to erase the removed keyspaces that have had a name, and reports the progress.
func (e *Eraser) EraseRemoved(ctx context.Context, name string) (client.Erasure, error) {
	if err := system.CheckUserName(name); err != nil {
		return client.Erasure{}, err
	}
	last := make(map[client.Mode]system.Generation)
	for _, g := range e.Restorable(name) {
		if g.Number >= last[g.Mode].Number {
			last[g.Mode] = g
		}
	}
	generations := slices.SortedFunc(maps.Values(last), func(a, b system.Generation) int { return cmp.Compare(a.Mode, b.Mode) })
	if len(generations) == 0 {
		return client.Erasure{}, fmt.Errorf("%w: no removed keyspace named %s can be restored; nodes delete the copy of one within ten minutes after its history period", client.ErrNotFound, name)
	}
	x := &system.Erasure{Generation: generations[0], Removed: true}
	if len(generations) > 1 {
		x.Earlier = &generations[1]
	}
	if err := e.Record(ctx, x); err != nil {
		return client.Erasure{}, err
	}
	return e.DropRemovals(ctx, x)
}

// DropRemovals makes the keyspaces that x erases unrestorable, and reports the progress of x.
func (e *Eraser) DropRemovals(ctx context.Context, x *system.Erasure) (client.Erasure, error) {
	for _, r := range e.cfg.Registry.Removals(x.Name) {
		g := system.GenerationOf(&r)
		if !x.Reaches(g) {
			continue
		}
		if err := e.cfg.Registry.DeleteRemoval(ctx, g); err != nil {
			return client.Erasure{}, err
		}
	}
	if g, removed, _ := e.Current(x.Name); removed || g == x.Generation { // otherwise the links are those of a live keyspace
		if err := e.cfg.Registry.EndLinks(ctx, x.Generation); err != nil {
			return client.Erasure{}, err
		}
	}
	return e.Report(ctx, x), nil
}

// RecordCopy executes client.OpRecordCopy, which a restore calls before its first write, and again after
// its last. A live link keeps its start, because the values that an earlier run has copied may still be there.
func (e *Eraser) RecordCopy(ctx context.Context, origin, target string) error {
	if err := errors.Join(system.CheckUserName(strings.TrimSuffix(origin, client.EventualSuffix)), system.CheckUserName(target)); err != nil {
		return err
	}
	if _, _, err := e.Current(origin); err != nil || origin == target { // a backup from another cluster
		return nil
	}
	link := system.Link{Origin: origin, Copy: target}
	for _, begun := range e.cfg.Registry.Links(target) {
		if begun.Origin == origin && begun.Prefix == "" && begun.Destroyed == nil {
			link.Since = begun.Since
		}
	}
	return e.cfg.Registry.PutLink(ctx, link)
}

// describe records in erasure which values are past, and removes them from the state of a strong
// keyspace. It reports false if the node has no replica for that.
func (e *Eraser) describe(ctx context.Context, erasure *system.Erasure) (local bool, err error) {
	key := string(erasure.Key)
	if erasure.Mode == client.ModeEventual {
		r := e.cfg.Replicas.Get(erasure.Name)
		if r == nil || r.ID.Gen != erasure.Number || !r.Serves() {
			return false, nil
		}
		seen, live := r.Keyspace.Undo().BeginErasure(e.cfg.Now(), key)
		erasure.Seen, erasure.Kept = system.Dots(seen), system.Dots(live)
		_, err := r.Keyspace.View(ctx, key, nil)
		erasure.Live = err == nil
		return true, nil
	}
	space, ok := e.cfg.Strong.Local(erasure.Name)
	if !ok {
		return false, nil
	}
	before, compacted, err := space.Erase(ctx, key)
	if err != nil {
		return true, err
	}
	erasure.Compacted, erasure.Below = uint64(compacted), uint64(before.Status().Revision)+1
	if live := before.Get(key); live != nil {
		erasure.Live, erasure.Below = true, uint64(live.Mod)
	}
	return true, nil
}

// forward executes c at a replica, and waits for the resulting erasure to arrive in the registry.
func (e *Eraser) forward(ctx context.Context, g system.Generation, c *client.Call) (*system.Erasure, error) {
	view := e.cfg.Directory.View()
	holders := view.ConfiguredHolders(g.Name)
	if g.Mode == client.ModeStrong {
		holders = view.RaftHolders(g.Name)
	}
	var started client.Erasure
	err := fmt.Errorf("%w: no node that replicates keyspace %s is reachable", client.ErrUnavailable, g.Name)
	for _, m := range holders {
		switch {
		case !m.Alive() || m.Self:
			continue
		case m.Level < protocol.Erasures:
			err = fmt.Errorf("%w: %s replicates keyspace %s, but its version cannot erase", client.ErrNotUpgraded, m.Name, g.Name)
			continue
		}
		if started, err = reply.Document[client.Erasure](e.cfg.Forwarder.CallPeer(ctx, m.Name, c)); !forward.Unreached(err) {
			break
		}
	}
	for ; err == nil; err = wait.Sleep(ctx, recordPollInterval) {
		all := e.cfg.Registry.Erasures()
		if i := slices.IndexFunc(all, func(x *system.Erasure) bool { return x.ID == started.ID }); i >= 0 {
			return all[i], nil
		}
	}
	return nil, err
}

// Latest returns the latest erasure of a key or, if key is empty, of the whole keyspace.
func (e *Eraser) Latest(address, key string) (*system.Erasure, error) {
	name, eventualOnly := strings.CutSuffix(address, client.EventualSuffix)
	_, isEventual := e.cfg.Replicas.Life(name)
	strongOnly := !eventualOnly && isEventual && e.cfg.Strong.Exists(name)
	for _, x := range slices.Backward(e.cfg.Registry.Erasures()) {
		otherMode := eventualOnly && x.Mode == client.ModeStrong || strongOnly && x.Mode == client.ModeEventual && !x.Removed
		if x.Name == name && string(x.Key) == key && !otherMode {
			return x, nil
		}
	}
	return nil, fmt.Errorf("%w: there is no record of such an erasure in keyspace %s", client.ErrNotFound, address)
}

// Summary describes an erasure, without its progress.
func Summary(x *system.Erasure) client.Erasure {
	return client.Erasure{ID: x.ID, Keyspace: x.Name, Mode: x.Mode, At: x.At, Live: x.Live, Compacted: x.Compacted, Removed: x.Removed}
}

// Report asks all members for their progress with an erasure. A peer gets the erasure's ID as the key.
func (e *Eraser) Report(ctx context.Context, x *system.Erasure) client.Erasure {
	report := Summary(x)
	report.Nodes = []client.ErasureNode{e.Progress(x.ID)}
	var asked []string
	for _, m := range e.cfg.Directory.View().All {
		switch n, known := progressOf(m); {
		case m.Self || m.Inc == 0 && !m.Unmonitored: // this node, or a member that runs only serf
		case known:
			report.Nodes = append(report.Nodes, n)
		default:
			asked = append(asked, m.Name)
		}
	}
	for i, r := range e.cfg.Forwarder.CallEach(ctx, asked, &client.Call{Op: client.OpErasure, Keyspace: x.Name, Key: x.ID}) {
		theirs, err := reply.Document[client.Erasure](r.Reply, r.Err)
		if err != nil {
			theirs.Nodes = []client.ErasureNode{{Name: asked[i], State: client.ErasurePending, Detail: "does not answer: " + err.Error()}}
		}
		report.Nodes = append(report.Nodes, theirs.Nodes...)
	}
	slices.SortFunc(report.Nodes, func(a, b client.ErasureNode) int { return strings.Compare(a.Name, b.Name) })
	report.Copies = e.copies(ctx, x)
	return report
}

// progressOf returns the progress of a member that cannot be asked.
func progressOf(m *peers.Member) (n client.ErasureNode, known bool) {
	n.Name = m.Name
	switch {
	case m.Left():
		n.State, n.Detail = client.ErasureLeft, "erases the values only if it rejoins; otherwise wipe its data directory"
	case !m.Alive():
		n.State, n.Detail = client.ErasureDown, "erases the values when it returns, unless it has already"
	case m.Level < protocol.Erasures:
		n.State, n.Detail = client.ErasureUnsupported, "runs version "+protocol.Version(m.Level)+", and erases the values once it is upgraded"
	}
	return n, n.State != ""
}
