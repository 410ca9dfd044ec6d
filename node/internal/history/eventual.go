package history

import (
	"fmt"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/replicas"
	"github.com/meshkv/meshkv/node/internal/system"
)

// Review starts or stops keeping the history of r, as its settings and this node's rank require.
func (k *Keeper) Review(r *replicas.Replica) { k.review(r, minKeepers) }

// review is Review for a node that starts to keep the history if its rank is below the given one.
func (k *Keeper) review(r *replicas.Replica, rank int) {
	name := r.ID.Name
	if k.seniority == 0 || system.IsReadOnly(name) || system.IsMirror(name) {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if r.Gone() {
		return
	}
	undo, retention, file := r.Keyspace.Undo(), r.Keyspace.Settings().HistoryRetention(), k.logName(r.ID)
	log, stored := undo.Log(), k.store.Log(file) != nil
	var keep bool
	switch {
	case retention == 0:
	case k.cfg.Replicas.MemberList() == knowledge.NotSynced:
		keep = log != nil || stored
	case log != nil || stored:
		keep = k.ranksBelow(name, maxKeepers)
	default:
		keep = k.ranksBelow(name, rank) && k.cfg.Level() >= protocol.History
	}
	if log != nil && keep && log.Name() == file {
		log.SetRetention(retention)
		return
	}
	undo.Erase()
	// A replica that is behind may still hold an erased value. If its new history started now,
	// it would record that value when the replica catches up.
	mayHoldErased := k.cfg.Registry.HistoryErasure(r.ID) != system.NeverErased && r.State() != knowledge.Synced
	if !keep || mayHoldErased && !stored {
		return
	}
	undo.Open(k.store, file, retention, r.Complete())
	if log = undo.Log(); log != nil {
		k.heirs.add(log)
	}
}

// deleteUnused deletes the logs of eventual keyspaces that no replica uses. It spares the log of a
// replica that is being rebuilt, or whose keyspace can be restored.
func (k *Keeper) deleteUnused() {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, l := range k.store.Logs() {
		if l.Attached() {
			continue
		}
		id := idOf(l)
		if r := k.cfg.Replicas.Get(id.Name); !isStrong(id) && (r == nil || r.ID != id || !r.Gone()) && !k.retainRemoved(l) {
			l.Delete()
		}
	}
}

// followsRemoval reports whether id is an eventual keyspace whose name was in use before. Its log may
// start with its first write, but still lacks the changes of the removed keyspace, whose keys a restore
// may have brought back. The log of a strong keyspace notices this itself, because revisions skip ahead
// when a name is reused.
func followsRemoval(id holdings.ID) bool { return !isStrong(id) && id.Gen > 0 }

// openEventual prepares r for a read of an eventual keyspace.
func (k *Keeper) openEventual(r *reader) error {
	if r.replica = k.cfg.Replicas.Get(r.call.Keyspace); r.replica != nil {
		undo := r.replica.Keyspace.Undo()
		r.source, r.log = undo, undo.Log()
	}
	if r.log == nil {
		return fmt.Errorf("%w: node %s does not keep the history of keyspace %s", client.ErrNotFound, k.cfg.Name, r.call.Keyspace)
	}
	r.query.CatchingUp = r.replica.State() == knowledge.NotSynced || !r.replica.Serves()
	return nil
}
