package peers

import (
	"encoding/json"
	"slices"
	"strconv"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/role"
	"github.com/meshkv/meshkv/node/holdings"
)

// ServerRole is the role of the nodes that can host replicas of strong keyspaces.
const ServerRole = role.Server

// A Record is what a node publishes about itself.
type Record struct {
	Inc   string   `json:"inc"`                   // incarnation, in hex
	Next  crdt.Inc `json:"next,omitempty,string"` // set while the node announces a renewal
	Addr  string   `json:"addr"`                  // mesh address
	API   string   `json:"api,omitempty"`         // API address
	Zone  string   `json:"zone,omitempty"`
	Roles []string `json:"roles,omitempty"`
	// Previous is the incarnation that last used the node's data directory, which the node has
	// closed at its start. Version 0.5 and earlier do not send it.
	Previous crdt.Inc `json:"previous,omitempty,string"`
	// Keyspaces lists the keyspaces that the node replicates; "*" means all of them.
	Keyspaces []string `json:"keyspaces"`
	// Without lists the keyspaces that the node has left. It overrides Keyspaces.
	Without []string `json:"without,omitempty"`
	// Placement is nil unless the node is a server. Earlier versions do not send it.
	Placement *PlacementClaim `json:"catalog,omitempty"`
	// Level is the node's protocol level. Version 0.2 and earlier do not send it.
	Level int `json:"level,omitempty"`
	// Seniority is when the node first started with its disk, in Unix milliseconds. It is 0 if
	// the node cannot keep history.
	Seniority int64 `json:"seniority,omitempty"`
	// Seeking is true if the node is new, and had yet to reach one of its seeds when it wrote the
	// record. Version 0.4 and earlier do not send it.
	Seeking bool `json:"seeking,omitempty"`
	// Meta is the node's metadata. Version 0.4 and earlier do not send it.
	Meta map[string]string `json:"meta,omitempty"`
	// Stopping is true once the node has begun to leave in order to stop. Version 0.4 and earlier
	// do not send it.
	Stopping bool `json:"stopping,omitempty"`
	// Diskless is true for a replaceable replica that cannot restart with its Raft state. Version
	// 0.4 and earlier do not send it.
	Diskless bool `json:"diskless,omitempty"`
}

// A PlacementClaim identifies the placement table to which a server belongs. A cluster
// should have only one table, so nodes compare the claims of all servers to detect a
// second one.
type PlacementClaim struct {
	ID     string `json:"id,omitempty"`
	Joined int64  `json:"joined,omitempty"` // when the server joined the placement table, in Unix milliseconds
	// Restored is when a keyspace of the placement table was last restored or
	// recovered, in Unix milliseconds. It is 0 if none ever was, and in an unsecured
	// cluster.
	Restored int64 `json:"restored,omitempty"`
	// Cluster is the server's cluster ID when it made the claim, or "" if it knew none.
	Cluster string `json:"cluster,omitempty"`
	// Healer is the server's replica ID if it has node.Config.SelfHeal, and otherwise empty.
	Healer string `json:"healer,omitempty"`
	// Tokens has the last fencing token of each keyspace that has issued any, while the server is
	// fenced because the cluster uses another placement table.
	Tokens map[string]uint64 `json:"tokens,omitempty"`
}

// SetKeyspaces sets Keyspaces and Without from w.
func (r *Record) SetKeyspaces(w holdings.Wishes) {
	r.Keyspaces, r.Without = w.Names, w.Without
	if w.All {
		r.Keyspaces = []string{holdings.Every}
	}
}

// Holds reports whether the node is configured to replicate the keyspace.
func (r *Record) Holds(keyspace string) bool {
	w := holdings.Wishes{All: slices.Contains(r.Keyspaces, holdings.Every), Names: r.Keyspaces, Without: r.Without}
	return w.Want(keyspace)
}

// Incarnation returns the incarnation that published the record, or 0 if Inc is malformed.
func (r *Record) Incarnation() crdt.Inc {
	inc, _ := strconv.ParseUint(r.Inc, 16, 64)
	return crdt.Inc(inc)
}

// An entry is one value in the keyspace _members. A node has several if it was replaced
// before its earlier entry was deleted.
type entry struct {
	name   string
	value  []byte  // shared with the keyspace
	record *Record // nil if value is malformed
	closed bool    // the incarnation that wrote the entry has ended permanently
}

// decodeRecord returns nil if value is malformed.
func decodeRecord(value []byte) *Record {
	r := new(Record)
	if json.Unmarshal(value, r) != nil {
		return nil
	}
	slices.Sort(r.Roles)
	slices.Sort(r.Keyspaces)
	slices.Sort(r.Without)
	return r
}
