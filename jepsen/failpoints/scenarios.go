//go:build linux

package failpoints

// A trigger is the event that drives a node to a failpoint.
type trigger int

const (
	byWrites       trigger = iota // clients write small values
	byLargeWrites                 // clients write large values, which forces log rotation and checkpoints
	byMassDeletion                // most of the stored data is deleted, which forces a compaction
	atRestart                     // the node restarts with existing data
	atFirstStart                  // the node starts for the first time
	byLeaving                     // the node leaves a keyspace
	byJoining                     // the node joins a keyspace
	byRemoval                     // a keyspace is removed
	byElection                    // the leader is killed, which forces an election
	byStop                        // the node is the leader and receives SIGTERM
	byLeaseExpiry                 // a lease session expires
)

// A scenario describes how to crash a node at one failpoint.
type scenario struct {
	point   string
	trigger trigger
	maxHit  int // the node dies at a random hit from 1 to maxHit
	role    role
}

// A role is the Raft role that the victim must have in the strong keyspace.
type role int

const (
	anyNode role = iota
	leader
	follower
	placementLeader // leader of the placement table's Raft group instead
)

// singleNodeScenarios covers the failpoints that a node without peers can reach.
var singleNodeScenarios = []scenario{
	{"storage.writer.before-commit", byWrites, 40, anyNode},
	{"storage.writer.after-commit", byWrites, 40, anyNode},
	{"storage.log.before-write", byWrites, 40, anyNode},
	{"storage.log.before-sync", byWrites, 40, anyNode},
	{"storage.log.after-sync", byWrites, 40, anyNode},
	{"keyspace.change.before-append", byWrites, 200, anyNode},
	{"keyspace.change.after-append", byWrites, 200, anyNode},
	{"keyspace.write.after-apply", byWrites, 200, anyNode},
	{"keyspace.write.before-acks", byWrites, 200, anyNode},
	{"keyspace.bound.before-persist", byWrites, 2, anyNode},
	{"keyspace.bound.after-persist", byWrites, 2, anyNode},

	{"storage.checkpoint.after-freeze", byLargeWrites, 1, anyNode},
	{"storage.checkpoint.before-commit", byLargeWrites, 2, anyNode},
	{"storage.checkpoint.after-commit", byLargeWrites, 2, anyNode},
	{"storage.checkpoint.before-remove", byLargeWrites, 1, anyNode},
	{"storage.checkpoint.after-remove", byLargeWrites, 1, anyNode},
	{"storage.segment.before-sync", byLargeWrites, 1, anyNode},
	{"storage.segment.after-sync", byLargeWrites, 1, anyNode},
	{"storage.segment.before-seal", byLargeWrites, 1, anyNode},
	{"storage.segment.after-seal", byLargeWrites, 1, anyNode},

	{"storage.compaction.before-commit", byMassDeletion, 2, anyNode},
	{"storage.compaction.before-rename", byMassDeletion, 1, anyNode},
	{"storage.compaction.after-rename", byMassDeletion, 1, anyNode},

	{"storage.reopen.before-sync", atRestart, 1, anyNode},
	{"node.incarnation.before-write", atRestart, 1, anyNode},
	{"node.incarnation.after-write", atRestart, 1, anyNode},
	{"durable.file.before-sync", atRestart, 1, anyNode},
	{"durable.file.before-rename", atRestart, 1, anyNode},
	{"durable.file.after-rename", atRestart, 1, anyNode},
	{"keyspace.collect.before-remove", atRestart, 1, anyNode},
	{"keyspace.collect.after-remove", atRestart, 1, anyNode},

	{"storage.cells.before-create", atFirstStart, 1, anyNode},
	{"storage.cells.before-rename", atFirstStart, 1, anyNode},
	{"storage.cells.after-rename", atFirstStart, 1, anyNode},

	{"node.leave.before-record", byLeaving, 1, anyNode},
	{"node.leave.after-record", byLeaving, 1, anyNode},
	{"node.join.before-record", byJoining, 1, anyNode},
	{"node.join.after-record", byJoining, 1, anyNode},
	{"keyspace.drop.before-append", byRemoval, 1, anyNode},
	{"keyspace.drop.after-persist", byRemoval, 1, anyNode},
}

// serverScenarios covers the failpoints that need a cluster of three servers.
var serverScenarios = []scenario{
	{"raftlog.commit.before-write", byWrites, 40, anyNode},
	{"raftlog.commit.before-sync", byWrites, 40, anyNode},
	{"raftlog.commit.after-sync", byWrites, 40, anyNode},
	{"raft.append.before-store", byWrites, 40, follower},
	{"raft.append.after-store", byWrites, 40, follower},
	{"raft.apply.before", byWrites, 40, anyNode},
	{"raft.apply.after", byWrites, 40, anyNode},
	{"raftnet.append.before-answer", byWrites, 40, follower},
	{"node.link.before-send", byWrites, 20, anyNode},
	{"node.link.after-send", byWrites, 20, anyNode},
	{"node.link.before-apply", byWrites, 20, anyNode},
	{"node.link.after-apply", byWrites, 20, anyNode},
	{"mesh.link.before-write", byWrites, 40, anyNode},
	{"mesh.link.after-write", byWrites, 40, anyNode},

	{"keyspace.synced.before-ack", byWrites, 20, anyNode},

	{"raftlog.segment.before-rename", byLargeWrites, 1, anyNode},
	{"raftlog.segment.after-rename", byLargeWrites, 1, anyNode},
	{"raftlog.segment.after-seal", byLargeWrites, 1, anyNode},

	{"host.replica.before-open", atRestart, 1, anyNode},
	{"keyspace.round.after-conclusion", atRestart, 1, anyNode},

	{"host.promise.before-write", atFirstStart, 1, anyNode},
	{"host.promise.after-write", atFirstStart, 1, anyNode},
	{"host.system.before-begin", atFirstStart, 1, anyNode},

	{"raft.vote.before-store", byElection, 1, follower},
	{"raft.vote.after-store", byElection, 1, follower},
	{"raft.term.before-store", byElection, 1, follower},
	{"raft.term.after-store", byElection, 1, follower},

	{"raft.ahead.before-append", byWrites, 40, leader},
	{"raft.ahead.after-append", byWrites, 40, leader},
	{"raftnet.append.before-send", byWrites, 40, leader},
	{"replica.batch.before-propose", byWrites, 40, leader},
	{"replica.batch.before-answer", byWrites, 40, leader},
	{"host.placement.after-write", byRemoval, 1, placementLeader},

	{"raft.handover.before", byStop, 1, leader},
	{"raft.handover.after", byStop, 1, leader},
	{"replica.expiry.before-propose", byLeaseExpiry, 1, leader},
	{"replica.expiry.after-apply", byLeaseExpiry, 1, leader},
}

// untested maps each failpoint that has no scenario to the reason.
var untested = map[string]string{
	"keyspace.seal.before-agree":     "reached a minute after an incarnation ends",
	"node.renewal.before-use":        "reached once a week, or when peers wrongly close the incarnation",
	"node.renewal.before-close":      "same as above",
	"mesh.leave.before-notice":       "a node that has left cannot restart under its name",
	"raft.snapshot.before-write":     "reached after 4,096 entries and several minutes",
	"raft.snapshot.before-close":     "same as above",
	"raft.snapshot.after-close":      "same as above",
	"raft.restore.before":            "requires a snapshot",
	"raft.restore.after":             "same as above",
	"raftlog.clean.before-remove":    "same as above",
	"raftlog.clean.after-remove":     "same as above",
	"raft.members.before-change":     "requires a fourth server",
	"raft.members.after-change":      "same as above",
	"raft.transfer.before":           "same as above",
	"host.discard.before-log":        "same as above",
	"host.discard.before-snapshots":  "same as above",
	"host.discard.after-snapshots":   "same as above",
	"host.recovery.after-intent":     "requires the permanent loss of a group's majority",
	"host.recovery.before-done":      "same as above",
	"replica.compact.before-propose": "reached after 50,000 changes or an hour",
}
