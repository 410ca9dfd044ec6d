package client

import (
	"context"
	"time"
)

// RecoverOptions control Recover.
type RecoverOptions struct {
	// DryRun reports what would be done, and changes nothing.
	DryRun bool `json:"dry_run,omitempty"`
	// Force restarts Raft groups of which no replica survives. Their keyspaces are empty afterwards.
	Force bool `json:"force,omitempty"`
	// Floor is a lower bound for the revisions, fencing tokens and lease IDs that the
	// recovered keyspaces issue. By default these numbers continue from the server's
	// wall time in microseconds.
	Floor uint64 `json:"floor,omitempty"`
}

// A Recovery reports the outcome of Recover.
type Recovery struct {
	DryRun bool `json:"dry_run,omitempty"`
	// Groups are the Raft groups that had lost their quorum. The group that stores the
	// placement table ("_system") comes first.
	Groups []GroupRecovery `json:"groups"`
}

// A RecoverAction is what Recover does with a group.
type RecoverAction string

// The actions of Recover.
const (
	RecoverFromSurvivor RecoverAction = "recover"     // continue from the survivor's log
	RecoverReset        RecoverAction = "reset"       // no replica survives, and Force is set: restart the group empty
	RecoverNoSurvivor   RecoverAction = "no_survivor" // no replica survives: do nothing
)

// A GroupRecovery describes the recovery of one Raft group.
type GroupRecovery struct {
	Name      string        `json:"name"`      // "_system", a Raft log that keyspaces share, or a keyspace with its own log
	Keyspaces []string      `json:"keyspaces"` // the user keyspaces that the group serves
	Voters    int           `json:"voters"`    // number of voters before the recovery
	Lost      []string      `json:"lost"`      // replica IDs of the voters that are gone
	Action    RecoverAction `json:"action"`
	// Survivor is the server with the most up-to-date replica. Index and Term identify
	// that replica's last log entry; later entries are lost. Index and Term are 0 if
	// the survivor runs meshkv 0.2 or earlier.
	Survivor string `json:"survivor,omitempty"`
	Index    uint64 `json:"index,omitempty"`
	Term     uint64 `json:"term,omitempty"`
	// Done reports whether the group was recovered. It is false in a dry run, and if
	// Action is RecoverNoSurvivor. If no replica of the "_system" group survives and
	// Force is not set, no group is recovered.
	Done  bool   `json:"done"`
	Epoch uint64 `json:"epoch"`
	Floor uint64 `json:"floor,omitempty"` // after the recovery, revisions, fencing tokens and lease IDs start above this number
}

// Recover restores service after a quorum was lost permanently. It restarts every Raft
// group that has no quorum from the group's most up-to-date surviving replica,
// beginning with the group that stores the placement table. Acknowledged writes that
// only the lost voters had are lost. Recover does not touch working groups, so it is
// safe to repeat. After an error, call it again to continue.
//
// Recover cannot tell a partition from a failure. The caller must make sure that the
// lost servers are down, or they keep accepting writes and granting locks until the
// network heals.
//
// Check GroupRecovery.Done for each group, because a group without a survivor does not
// cause an error. Recover fails with ErrUnavailable while a missing voter is still
// listed as alive. It requires the admin permission on all keyspaces.
func (c *Client) Recover(ctx context.Context, o RecoverOptions) (Recovery, error) {
	return documentOf[Recovery](c.Call(ctx, &Call{Op: OpRecover, Recover: &o}))
}

// EpochOptions control StartEpoch.
type EpochOptions struct {
	// Floor is a lower bound for the keyspace's future revisions, fencing tokens and
	// lease IDs. Setting it also skips the check that the server's clock is plausible.
	Floor uint64 `json:"floor,omitempty"`
	// Seen is the highest revision, fencing token or lease ID in the backup, and SeenAt is the time
	// of the backup. Both are optional.
	Seen   uint64    `json:"seen,omitempty"`
	SeenAt time.Time `json:"seen_at,omitzero"`
	// DryRun changes nothing. StartEpoch then only checks the servers' versions and the
	// clock, and estimates the number above which new revisions would start.
	DryRun bool `json:"dry_run,omitempty"`
	// Shadow creates the keyspace even if an eventual one has its name. That one stays readable with
	// [EventualSuffix]. If a strong keyspace has had the name before, writes other than those of a restore
	// then wait until StartEpoch is called without Shadow, for at most 10 seconds. Versions before 0.6
	// reject the option with ErrBadRequest.
	Shadow bool `json:"shadow,omitempty"`
}

// StartEpoch prepares a strong keyspace for a restore, and creates it according to spec
// if it does not exist. It returns a number, the floor, above which the keyspace's
// revisions, fencing tokens and lease IDs continue. The floor is at least the server's
// wall time in microseconds. The keyspace's history is discarded, so watches from
// earlier revisions get ErrCompacted.
//
// StartEpoch fails with ErrConflict if a server runs too old a version or its clock is
// implausible. It requires the admin permission on the keyspace.
func (c *Client) StartEpoch(ctx context.Context, spec KeyspaceSpec, o EpochOptions) (floor uint64, err error) {
	return documentOf[uint64](c.Call(ctx, &Call{Op: OpStartEpoch, Keyspace: spec.Name, Spec: &spec, Epoch: &o}))
}

// MaxSavedBlocks is the maximum number of allocations (SavedBlocks) that one
// CallLoadPool can restore.
const MaxSavedBlocks = 512

// A SavedBlock is an allocation in a backup. The Value of CallLoadPool is a JSON array of these.
//
// Low-level API: most applications do not need this.
type SavedBlock struct {
	First uint64       `json:"first"`
	Size  uint64       `json:"size"`
	Token FencingToken `json:"token"`
	Label []byte       `json:"label,omitempty"` // need not be UTF-8
}
