package group

import (
	"github.com/hashicorp/raft"
)

// interceptSnapshot works around two problems with InstallSnapshot in hashicorp/raft
// 1.8.0. It answers the affected requests itself, and returns nil if Raft should handle
// the request.
//
//   - If this replica already has every entry in the snapshot, interceptSnapshot
//     reports success. Raft would install the snapshot and delete the later entries,
//     but still assume that it has them.
//   - If the log has a different entry at the snapshot's last index, the entries from
//     there on were never committed. Raft would likewise keep assuming that it has
//     them. interceptSnapshot rejects the request and calls Config.Reopen, so that the
//     entries can be deleted while Raft is stopped.
func (g *Group) interceptSnapshot(req *raft.InstallSnapshotRequest) *raft.InstallSnapshotResponse {
	term := g.raft.CurrentTerm()
	if req.Term < term {
		return nil // stale term: Raft rejects the request
	}
	if req.LastLogIndex <= g.log.capCommit(max(g.raft.CommitIndex(), g.raft.AppliedIndex())) {
		return &raft.InstallSnapshotResponse{Term: term, Success: true}
	}
	end := &entryID{req.LastLogIndex, req.LastLogTerm}
	switch own, found := end.termIn(g.cfg.Log); {
	case !found:
		return nil
	case own == end.term:
		return &raft.InstallSnapshotResponse{Term: term, Success: true}
	}
	if g.conflict.CompareAndSwap(nil, end) && g.cfg.Reopen != nil {
		g.cfg.Reopen()
	}
	return &raft.InstallSnapshotResponse{Term: term}
}

// skipCompacted removes from an append all references to entries before the start of the log.
//
// hashicorp/raft 1.8.0 looks for the entry that precedes an append in the log, and considers
// the snapshot only if no entry follows it. A replica whose log starts with an entry that
// the leader wants to replace would therefore reject every append. The check is unnecessary
// there: compacted entries are committed, so every current leader has the same ones (Ongaro
// 2014, §3.6). Raft still rejects the append of a stale leader by its term.
func (g *Group) skipCompacted(req *raft.AppendEntriesRequest) {
	first, err := g.cfg.Log.FirstIndex()
	if err != nil || req.PrevLogEntry >= first {
		return // Raft encounters the same error
	}
	for len(req.Entries) > 0 && req.Entries[0].Index < first {
		req.Entries = req.Entries[1:]
	}
	req.PrevLogEntry, req.PrevLogTerm = 0, 0 // disables the check
}

// An entryID identifies the last log entry that a snapshot includes.
type entryID struct{ index, term uint64 }

// termIn returns the term of the entry at e.index in the given log.
func (e *entryID) termIn(log raft.LogStore) (term uint64, found bool) {
	var own raft.Log
	if err := log.GetLog(e.index, &own); err != nil {
		return 0, false // the snapshot will replace a missing or unreadable entry
	}
	return own.Term, true
}

// truncateConflict deletes the log entries that conflict with the leader's snapshot.
// Raft must be stopped.
func (g *Group) truncateConflict() error {
	end := g.conflict.Load()
	if end == nil {
		return nil
	}
	if own, found := end.termIn(g.cfg.Log); !found || own == end.term {
		return nil // a leader has overwritten the conflicting entry in the meantime
	}
	last, err := g.cfg.Log.LastIndex()
	if err != nil {
		return err
	}
	return g.cfg.Log.DeleteRange(end.index, last)
}
