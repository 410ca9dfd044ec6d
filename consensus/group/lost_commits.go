package group

// A checkedLog notices when a leader overwrites committed entries.
//
// Raft never does so, provided that no voter forgets what it has acknowledged. A voter that starts
// from an old copy of its disk does forget, and can help to elect a leader that lacks a committed
// entry. Only the replicas that still have the entry can notice the loss, and not if the voter has
// also forgotten an election, so that the new entries have the same term.
type checkedLog struct {
	*asyncLog
	g *Group
}

// DeleteRange implements raft.LogStore.
func (l checkedLog) DeleteRange(from, to uint64) error {
	g := l.g
	first, err := l.FirstIndex()
	// Raft also deletes the entries that a snapshot has replaced. Such a call starts at the first entry,
	// which a snapshot includes. An overwrite can meet either condition. newest is 0 if the snapshots cannot be listed.
	// first is 0 if a leader's snapshot has just emptied the log.
	if newest := g.snapshots.newest(); err != nil || first == 0 || from <= first && (from <= newest || newest == 0) {
		return l.asyncLog.DeleteRange(from, to)
	}
	applied := from <= g.applier.applied()
	committed := applied || from <= g.startCommit.index && g.Replaying()
	if err := l.asyncLog.DeleteRange(from, to); err != nil {
		return err
	}
	if committed && g.cfg.LostCommits != nil {
		g.cfg.LostCommits()
	}
	if applied && g.cfg.Reopen != nil {
		g.cfg.Reopen() // the FSM must not keep the deleted entries
	}
	return nil
}
