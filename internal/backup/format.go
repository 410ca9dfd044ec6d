package backup

import (
	"time"

	"github.com/meshkv/meshkv/internal/backup/describe"
)

// Format is the first line of every new file. Its number changes when older versions cannot read the file.
const Format = "meshkv-backup/3\n"

// readable lists the first lines of the files that Read accepts. All have the same length.
var readable = [...]string{Format, "meshkv-backup/2\n", "meshkv-backup/1\n"}

// Frame kinds. The numbers are part of the file format, so add new kinds only at the
// end.
const (
	frameHead     = iota + 1 // a Head as JSON
	frameKeyspace            // a Keyspace as JSON
	frameChanges             // see client.AppendChanges
	frameEnd                 // the keyspace's Count as JSON
	frameLast                // the Count of all keyspaces as JSON
	framePool                // a Pool as JSON
	frameMissing             // a Missing as JSON
	frameSecurity            // client.SecurityPage.Records
)

// maxFrame limits the payload of a frame. It is large enough for the biggest Update
// request and for the biggest value of a strong keyspace.
const maxFrame = 4 << 20

// A Head is the header of a backup. It records where and when the backup was taken.
type Head struct {
	Node    string    `json:"node"`    // name of the node that served the backup
	Program string    `json:"program"` // version of the meshkv binary that wrote it
	At      time.Time `json:"at"`
}

// A Keyspace holds the name and configuration that a restore needs to recreate a
// keyspace. The keys are stored in separate frames.
type Keyspace struct {
	Name string `json:"name"`
	describe.Description

	// The remaining fields describe the snapshot of a strong keyspace.
	Revision uint64 `json:"revision,omitempty"` // the revision at which the keys were read
	// HighWater is the highest revision, fencing token or lease ID that the keyspace
	// had issued, or 0 if that is unknown.
	HighWater uint64 `json:"high_water,omitempty"`
	// Stale means that the keyspace was read from one replica without a quorum, so it
	// may lack acknowledged writes.
	Stale bool `json:"stale,omitempty"`
	Source
}

// epoch returns the upper half of the revision. It is 0 until the keyspace is recovered, restored or
// created again.
func (k *Keyspace) epoch() uint64 { return k.Revision >> 32 }

// A Source identifies the Raft group from which a strong keyspace was saved. Version 0.5 neither
// writes nor reads it, and a restore does not need it.
type Source struct {
	Group string `json:"group,omitempty"` // see [client.StrongInfo]; empty if no server has answered
}

// A Pool is the body of a pool frame.
type Pool = describe.Pool

// A Missing is a keyspace that could not be saved.
type Missing struct {
	Name   string `json:"name"`
	Reason string `json:"reason"`
}

// A Count summarizes the contents of a keyspace or a file.
type Count struct {
	Keys    int `json:"keys"`
	Changes int `json:"changes"`
	// Bound counts the ephemeral values, map fields and set elements that the backup
	// omitted. Ephemeral data is bound to a node or a lease session, and expires with
	// it.
	Bound int `json:"bound,omitempty"`
}

func (c *Count) add(o Count) {
	c.Keys, c.Changes, c.Bound = c.Keys+o.Keys, c.Changes+o.Changes, c.Bound+o.Bound
}
