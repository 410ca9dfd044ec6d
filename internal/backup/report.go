package backup

import (
	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/repair"
)

// A Report describes the result of a backup or a restore.
type Report struct {
	File        string           `json:"file"`
	DryRun      bool             `json:"dry_run,omitempty"`
	Keyspaces   []KeyspaceReport `json:"keyspaces"`
	Keys        int              `json:"keys"`
	SkippedKeys repair.Skips     `json:"skipped_keys,omitempty"`

	Missing         []Missing                `json:"missing,omitempty"`          // keyspaces that were not saved or restored
	SecurityRecords int                      `json:"security_records,omitempty"` // number of saved client and node revocation records
	Security        *client.RestoredSecurity `json:"security,omitempty"`
}

// A KeyspaceReport is the part of a [Report] about one keyspace.
type KeyspaceReport struct {
	Name  string `json:"name"`
	Mode  string `json:"mode"`
	Keys  int    `json:"keys"`            // number of keys in the backup
	Bound int    `json:"bound,omitempty"` // ephemeral values, which were skipped because they expire with a node or lease session

	// These fields are set only for strong keyspaces.
	Pools        int    `json:"pools,omitempty"`
	Blocks       int    `json:"blocks,omitempty"`
	BlocksInUse  int    `json:"blocks_in_use,omitempty"` // saved pool blocks that were not restored, because they overlap an existing allocation
	PoolsUnknown bool   `json:"pools_unknown,omitempty"` // the backup could not list the keyspace's pools
	SizeUnknown  bool   `json:"size_unknown,omitempty"`  // a dry run could not count the keys
	Stale        bool   `json:"stale,omitempty"`
	Floor        uint64 `json:"floor,omitempty"` // after the restore, revisions and fencing tokens start above this number

	// These fields are set only by a restore.
	Put     int    `json:"put,omitempty"`
	Deleted int    `json:"deleted,omitempty"`
	Kept    int    `json:"kept,omitempty"`    // existing keys that were left unchanged
	Equal   int    `json:"equal,omitempty"`   // keys that already matched the backup
	Expired int    `json:"expired,omitempty"` // values skipped because they had expired
	State   string `json:"state,omitempty"`   // the keyspace's state before the restore: StateNew, StateEmpty or StateOccupied
}

func (r *Report) add(k KeyspaceReport) {
	r.Keyspaces = append(r.Keyspaces, k)
	r.Keys += k.Keys
}

// States of a keyspace before it is restored, as reported in KeyspaceReport.State.
const (
	StateNew      = "new"
	StateEmpty    = "empty"
	StateOccupied = "present"
)
