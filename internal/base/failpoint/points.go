package failpoint

// A Point describes one failpoint.
type Point struct {
	Name  string
	Where string // the state of the system when the point is hit
	Fails bool   // the call site uses Err, so an error can be injected
}

// Points lists all failpoints. Each appears exactly once in the source, which
// TestPointsInSource checks.
var Points = []Point{
	// Atomic replacement of small files.
	{Name: "durable.file.before-sync", Where: "the temporary file is written but not synced"},
	{Name: "durable.file.before-rename", Where: "the temporary file is synced but not renamed"},
	{Name: "durable.file.after-rename", Where: "the file is renamed, but the directory is not synced"},

	// The storage engine of eventual keyspaces.
	{Name: "storage.writer.before-commit", Where: "a batch of changes is collected but not written"},
	{Name: "storage.writer.after-commit", Where: "a commit is on disk, but its waiters are not notified"},
	{Name: "storage.log.before-write", Where: "a log record is encoded but not written", Fails: true},
	{Name: "storage.log.before-sync", Where: "a log record is written but not synced", Fails: true},
	{Name: "storage.log.after-sync", Where: "the log is synced, but the store has not recorded that"},
	{Name: "storage.segment.before-sync", Where: "a new segment's header is written but not synced"},
	{Name: "storage.segment.after-sync", Where: "a new segment is synced, but its directory is not"},
	{Name: "storage.segment.before-seal", Where: "the next log segment exists, but the previous one has no closing (seal) record"},
	{Name: "storage.segment.after-seal", Where: "the previous log segment is closed, and the next one is empty"},
	{Name: "storage.cells.before-create", Where: "a new data directory has a log, but no checkpoint (cell) file"},
	{Name: "storage.cells.before-rename", Where: "the checkpoint (cell) file is complete but has its temporary name"},
	{Name: "storage.cells.after-rename", Where: "the checkpoint (cell) file is renamed, but the directory is not synced"},
	{Name: "storage.reopen.before-sync", Where: "the log is replayed and truncated after its last complete record, which may not be synced"},
	{Name: "storage.checkpoint.after-freeze", Where: "a checkpoint has frozen its dirty set, but has written none of it"},
	{Name: "storage.checkpoint.before-commit", Where: "a checkpoint transaction is complete but not committed"},
	{Name: "storage.checkpoint.after-commit", Where: "a checkpoint transaction is on disk, and more may follow"},
	{Name: "storage.checkpoint.before-remove", Where: "the checkpoint is complete, but an obsolete segment still exists"},
	{Name: "storage.checkpoint.after-remove", Where: "the obsolete segments are deleted, but the directory is not synced"},
	{Name: "storage.compaction.before-commit", Where: "the compact copy of the checkpoint (cell) file is incomplete"},
	{Name: "storage.compaction.before-rename", Where: "the compact copy is complete but has its temporary name"},
	{Name: "storage.compaction.after-rename", Where: "the compact copy has replaced the checkpoint (cell) file, but the directory is not synced"},

	// Eventual keyspaces.
	{Name: "keyspace.bound.before-persist", Where: "the hybrid logical clock is about to exceed its persisted upper bound"},
	{Name: "keyspace.bound.after-persist", Where: "the new upper bound of the hybrid logical clock is on disk but not in use"},
	{Name: "keyspace.change.before-append", Where: "the replica has changed in memory, but the change is not passed to storage"},
	{Name: "keyspace.change.after-append", Where: "storage has received the change, but watches have not"},
	{Name: "keyspace.write.after-apply", Where: "a write is readable and may be replicating, but its caller is still waiting"},
	{Name: "keyspace.write.before-acks", Where: "a write has the requested local durability, but may still need acknowledgments from peers"},
	{Name: "keyspace.synced.before-ack", Where: "changes from peers are on disk but not acknowledged"},
	{Name: "keyspace.round.after-conclusion", Where: "an anti-entropy round has merged the peer's clock in memory, but not in storage"},
	{Name: "keyspace.collect.before-remove", Where: "values that have expired, or whose writer's incarnation has ended, are about to be removed cluster-wide"},
	{Name: "keyspace.collect.after-remove", Where: "the garbage-collected values are removed in memory"},
	{Name: "keyspace.seal.before-agree", Where: "all members agree on the writes of a node's ended incarnation, but this replica has not finalized (sealed) it"},
	{Name: "keyspace.drop.before-append", Where: "a dropped keyspace is closed, but all its data is still in storage"},
	{Name: "keyspace.drop.after-persist", Where: "the dropped keyspace is deleted from disk"},

	// Nodes.
	{Name: "node.incarnation.before-write", Where: "the node has a new incarnation, but the data directory records the previous one"},
	{Name: "node.incarnation.after-write", Where: "the data directory records the new incarnation"},
	{Name: "node.renewal.before-use", Where: "a running node's next incarnation is on disk, but has made no writes"},
	{Name: "node.renewal.before-close", Where: "ephemeral values are rewritten under the node's new incarnation, but the previous incarnation is not closed"},
	{Name: "node.join.before-record", Where: "the node was asked to replicate a keyspace, and has done nothing yet"},
	{Name: "node.join.after-record", Where: "the data directory records the joined keyspace, but the replica is not open"},
	{Name: "node.leave.before-record", Where: "the handoff of a keyspace is complete, but the data directory still records it as joined"},
	{Name: "node.leave.after-record", Where: "the data directory records that the keyspace was left, but its data still exists"},
	{Name: "node.link.before-send", Where: "changes have moved from the send queue into a frame that is not sent"},
	{Name: "node.link.after-send", Where: "the frame is written to the connection"},
	{Name: "node.link.before-apply", Where: "a frame from a peer is received but not applied"},
	{Name: "node.link.after-apply", Where: "the frame is applied in memory"},

	// Connections between nodes.
	{Name: "mesh.link.before-write", Where: "a message is about to be written to the connection", Fails: true},
	{Name: "mesh.link.after-write", Where: "the first part of a message is written; the rest of a long message is not"},
	{Name: "mesh.leave.before-notice", Where: "the node is leaving the cluster permanently, but has not announced it"},

	// The journal that holds the Raft logs.
	{Name: "raftlog.commit.before-write", Where: "a commit for all groups is encoded but not written", Fails: true},
	{Name: "raftlog.commit.before-sync", Where: "the commit is written but not synced", Fails: true},
	{Name: "raftlog.commit.after-sync", Where: "the commit is on disk, but its waiters are not notified"},
	{Name: "raftlog.segment.before-rename", Where: "a new segment is complete but has its temporary name"},
	{Name: "raftlog.segment.after-rename", Where: "the new segment is renamed, but the directory is not synced"},
	{Name: "raftlog.segment.after-seal", Where: "a segment is sealed, and the next one is empty"},
	{Name: "raftlog.clean.before-remove", Where: "an obsolete segment still exists"},
	{Name: "raftlog.clean.after-remove", Where: "the obsolete segment is deleted, but the directory is not synced"},

	// Raft groups.
	{Name: "raft.ahead.before-append", Where: "followers may have entries that are not in the leader's own log yet"},
	{Name: "raft.ahead.after-append", Where: "the leader's log has the entries, but their waiters are not notified"},
	{Name: "raft.append.before-store", Where: "log entries are in memory only: either a follower has just received them, or they are a leader's first entries of its term"},
	{Name: "raft.append.after-store", Where: "the entries are on disk but not acknowledged"},
	{Name: "raft.vote.before-store", Where: "a replica is about to persist the term or the candidate of its vote"},
	{Name: "raft.vote.after-store", Where: "part of a vote is on disk, but the candidate has no reply"},
	{Name: "raft.term.before-store", Where: "a replica has seen a higher term, but has not persisted it"},
	{Name: "raft.term.after-store", Where: "the higher term is on disk"},
	{Name: "raft.apply.before", Where: "an entry is committed but not applied"},
	{Name: "raft.apply.after", Where: "the entry is applied, but its waiters are not notified"},
	{Name: "raft.snapshot.before-write", Where: "the state for a snapshot is captured but not written"},
	{Name: "raft.snapshot.before-close", Where: "a snapshot is written but not finalized"},
	{Name: "raft.snapshot.after-close", Where: "the snapshot is finalized, but the log is not truncated"},
	{Name: "raft.restore.before", Where: "a snapshot is available, but the state machine is not restored from it"},
	{Name: "raft.restore.after", Where: "the state machine is restored from the snapshot"},
	{Name: "raft.members.before-change", Where: "a membership change is decided but not in the log"},
	{Name: "raft.members.after-change", Where: "the membership change is committed or rejected"},
	{Name: "raft.transfer.before", Where: "leadership is about to be transferred to a chosen voter"},
	{Name: "raft.handover.before", Where: "a stopping leader is about to transfer leadership"},
	{Name: "raft.handover.after", Where: "the transfer has succeeded or failed, and the replica is still running"},
	{Name: "raftnet.append.before-send", Where: "entries are about to be sent to a follower"},
	{Name: "raftnet.append.before-answer", Where: "a follower has executed an AppendEntries request, but has not replied"},

	// Strong keyspaces.
	{Name: "replica.batch.before-propose", Where: "commands are batched but not proposed"},
	{Name: "replica.batch.before-answer", Where: "the commands are applied or rejected, but their callers are still waiting"},
	{Name: "replica.expiry.before-propose", Where: "the leader considers leases expired, but has not proposed their expiry"},
	{Name: "replica.expiry.after-apply", Where: "the expiry is applied, or is left to another leader"},
	{Name: "replica.compact.before-propose", Where: "a compaction of history is about to be proposed"},

	// The placement table, and the replicas of strong keyspaces.
	{Name: "host.promise.before-write", Where: "a server is about to persist the set of servers with which it will bootstrap the system group"},
	{Name: "host.promise.after-write", Where: "the server has persisted its promise to bootstrap with those servers, but has not announced it"},
	{Name: "host.system.before-begin", Where: "all servers have promised to bootstrap together, but the system Raft group is not running on this server"},
	{Name: "host.placement.after-write", Where: "a placement entry is committed but not published"},
	{Name: "host.replica.before-open", Where: "the identity file maps a store to its group, but the group's log may not exist"},
	{Name: "host.discard.before-log", Where: "a server has permanently left a group, but still has all its data"},
	{Name: "host.discard.before-snapshots", Where: "the group's log is deleted, but its snapshots are not"},
	{Name: "host.discard.after-snapshots", Where: "the log and snapshots are deleted, but the identity file still lists the group"},
	{Name: "host.recovery.after-intent", Where: "the survivor of a group has recorded its intent to recover, but its log is unchanged"},
	{Name: "host.recovery.before-done", Where: "the log is recovered, but the recovery is not recorded as done"},
}
