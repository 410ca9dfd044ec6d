// Package backup saves a cluster to a file and restores it, for the meshkv command and for
// an embedded node. A backup covers keys of every type, settings, pools and security records.
//
// [Save] and [Restore.Run] reach the cluster only through the client.Caller of a [bulk.Conn].
// [Writer] and [Read] implement the file format.
//
// # File format
//
// A file starts with the line "meshkv-backup/3", followed by frames as in the native protocol
// (package client/wire). A frame has a 4-byte big-endian header, whose lower 24 bits are the payload
// length and whose first byte is the complement of the XOR of the other three; the CRC-32C of header
// and payload, 4 bytes, big-endian; and the payload. The payload is a msgpack array of the frame's
// sequence number, its kind and its body. A reader thus detects and locates any frame that is
// changed, missing, duplicated or moved.
//
//	1  head      JSON: the node, version and time of the backup
//	2  keyspace  JSON: name, mode and settings. Changes, pools and an end follow
//	3  changes   msgpack array, sorted by key. Each change is an array of verb, key, path, value, n,
//	             bound, to, ttl, ephemeral and, optionally, the expiry in Unix nanoseconds. Verbs are
//	             numbered from 1, in the order of docs/http.md for /v1/update. A strong keyspace
//	             has only puts, whose n and bound are the key's flags and lock index
//	4  end       JSON: the number of keys and changes in the keyspace
//	5  last      JSON: the totals. Without this frame the file is truncated
//	6  pool      JSON: a pool and some of its blocks; a large pool takes several frames
//	7  missing   JSON: a keyspace that could not be saved. It replaces the end of an open keyspace
//	8  security  the records of a client.SecurityPage
//
// The earlier formats are still read. In format 2, the keys of a strong keyspace have no expiry and
// no metadata, and at most 1 KiB. Format 1, written by version 0.2, also has only kinds 1 to 5.
//
// Applying a keyspace's changes recreates its keys. A frame of changes fits into one Update, unless a
// single value is larger. A reader rejects unknown kinds, because it could not restore them.
package backup

import (
	"time"

	"github.com/meshkv/meshkv/client"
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
	Name     string                   `json:"name"`
	Mode     string                   `json:"mode"`
	Settings *client.KeyspaceSettings `json:"settings,omitempty"` // nil unless an eventual keyspace has settings

	// The remaining fields describe a strong keyspace.
	Revision uint64 `json:"revision,omitempty"` // the revision at which the keys were read
	Voters   int    `json:"voters,omitempty"`
	Quota    uint64 `json:"quota,omitempty"`
	OwnLog   bool   `json:"own_log,omitempty"`
	// HighWater is the highest revision, fencing token or lease ID that the keyspace
	// had issued, or 0 if that is unknown.
	HighWater uint64 `json:"high_water,omitempty"`
	// Stale means that the keyspace was read from one replica without a quorum, so it
	// may lack acknowledged writes.
	Stale bool `json:"stale,omitempty"`
}

// A Pool holds the bounds of an allocation pool (a range of integers in a strong
// keyspace), and up to client.MaxSavedBlocks of the blocks allocated from that range.
type Pool struct {
	Name   []byte              `json:"name"` // need not be UTF-8
	First  uint64              `json:"first"`
	Last   uint64              `json:"last"`
	Blocks []client.SavedBlock `json:"blocks,omitempty"`
}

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
