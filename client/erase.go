package client

import (
	"context"
	"slices"
	"time"
)

// An Erasure reports how far the nodes have come in erasing the past values of a key, or a whole
// keyspace.
type Erasure struct {
	ID       string    `json:"id"`
	Keyspace string    `json:"keyspace"`
	Mode     Mode      `json:"mode"`
	At       time.Time `json:"at"`
	// Live is true if the key had a value when the erasure began. That value is not erased.
	Live bool `json:"live"`
	// Unknown is true if neither the keyspace nor its history knew the key, which suggests a typo. Only
	// [Client.Erase] sets it.
	Unknown bool `json:"unknown,omitempty"`
	// Compacted is the oldest revision of a strong keyspace that the erasure has left readable.
	Compacted uint64        `json:"compacted,omitempty"`
	Nodes     []ErasureNode `json:"nodes"` // sorted by name
	// Removed is true if the keyspace is one that was removed. Another may have its name by now.
	Removed bool `json:"removed,omitempty" msgpack:",omitempty"`
	// Copies lists the other places that may have the same values. The erasure leaves them alone.
	// Nodes before version 0.6 list none.
	Copies []ErasureCopy `json:"copies,omitempty" msgpack:",omitempty"`
}

// An ErasureCopy is a key or a keyspace that may have values which an [Erasure] has erased elsewhere.
// It needs an erasure of its own.
type ErasureCopy struct {
	Keyspace string // empty if the caller may neither read nor administer it
	Key      string // empty for all keys
	Reason   CopyReason
	// Current is true if the current value there dates from the copying, so it must be deleted first.
	// Frozen is true if that deletion requires [UpdateOptions.Override].
	Current, Frozen bool
}

// A CopyReason says why an [ErasureCopy] may have the values.
type CopyReason string

// The reasons of an [ErasureCopy].
const (
	CopyConsulPrefix CopyReason = "consul_prefix" // a prefix of Consul's keys has moved between the two keyspaces
	CopyRestored     CopyReason = "restored"      // one keyspace was restored from the other
	CopyShadowed     CopyReason = "shadowed"      // an eventual and a strong keyspace have the same name; see EventualSuffix
	CopyRemoved      CopyReason = "removed"       // a removed keyspace can still be restored; see Client.EraseRemoved
)

// MarshalJSON encodes c in the format of the CLI.
func (c ErasureCopy) MarshalJSON() ([]byte, error) {
	var key keyJSON
	if c.Key != "" {
		key = keyOf(c.Key)
	}
	return marshalPlain(struct {
		Keyspace string `json:"keyspace"`
		keyJSON
		Reason  CopyReason `json:"reason"`
		Current bool       `json:"current,omitempty"`
		Frozen  bool       `json:"frozen,omitempty"`
	}{c.Keyspace, key, c.Reason, c.Current, c.Frozen})
}

// Done reports whether every member has erased the values.
func (e Erasure) Done() bool {
	return !slices.ContainsFunc(e.Nodes, func(n ErasureNode) bool { return n.State != ErasureDone && n.State != ErasureLeft })
}

// An ErasureNode is the progress of an [Erasure] at one node.
type ErasureNode struct {
	Name   string       `json:"name"`
	State  ErasureState `json:"state"`
	Detail string       `json:"detail,omitempty"` // for people: what the node waits for, or cannot erase
}

// An ErasureState says whether a node has erased the values.
type ErasureState string

// The states of an [ErasureNode].
const (
	ErasureDone        ErasureState = "done"        // the values are in none of the node's answers and files
	ErasurePending     ErasureState = "pending"     // the node is working on it, or waits for something
	ErasureDown        ErasureState = "down"        // the node erases the values when it returns
	ErasureUnsupported ErasureState = "unsupported" // the node's version, its log store or damaged files keep it from erasing all values
	ErasureLeft        ErasureState = "left"        // the node has left the cluster, and may have the values on its disk
)

// Erase makes every node erase the past values of a key, including the nodes that are down when
// they return. The current value stays, so delete or overwrite a secret first. In a strong keyspace,
// Erase compacts the history of all keys up to the key's last change. A node that has set damaged
// files aside cannot search them, and is not done until an operator deletes them.
//
// Erase does not wait for the nodes; call [Client.Erasure] until [Erasure.Done] is true. It
// is safe to repeat, and requires admin permission on the keyspace. In a secured cluster, call a server.
func (c *Client) Erase(ctx context.Context, keyspace, key string) (Erasure, error) {
	return documentOf[Erasure](c.Call(ctx, &Call{Op: OpErase, Keyspace: keyspace, Key: key}))
}

// EraseKeyspace removes a keyspace so that it cannot be restored, and erases all its values as
// [Client.Erase] does. The keyspace may have been removed already.
func (c *Client) EraseKeyspace(ctx context.Context, keyspace string) (Erasure, error) {
	return documentOf[Erasure](c.Call(ctx, &Call{Op: OpEraseKeyspace, Keyspace: keyspace}))
}

// EraseRemoved erases the removed keyspaces that have had this name, so that they cannot be restored.
// Unlike [Client.EraseKeyspace], it keeps the keyspace that has the name now. It returns ErrNotFound if
// no such keyspace can be restored.
func (c *Client) EraseRemoved(ctx context.Context, keyspace string) (Erasure, error) {
	return documentOf[Erasure](c.Call(ctx, &Call{Op: OpEraseRemoved, Keyspace: keyspace}))
}

// Erasure asks all members about the latest erasure of a key or, if key is empty, of the whole
// keyspace. It returns ErrNotFound if there was none.
func (c *Client) Erasure(ctx context.Context, keyspace, key string) (Erasure, error) {
	return documentOf[Erasure](c.Call(ctx, &Call{Op: OpErasure, Keyspace: keyspace, Key: key}))
}

// A RemovedKeyspace is a keyspace that was removed, and whose history period has not ended.
type RemovedKeyspace struct {
	Name       string    `json:"name"`
	Mode       Mode      `json:"mode"`
	Generation uint64    `json:"generation"` // distinguishes the keyspaces that have had this name and mode
	At         time.Time `json:"at"`
	Until      time.Time `json:"until"` // the end of the history period
	// Node is the node that removed the keyspace, and Writes is how many writes it had seen. For a strong
	// keyspace, that is the leader's revision, if the leader answered. A copy with fewer writes is stale.
	Node   string `json:"node"`
	Writes uint64 `json:"writes"`

	Settings KeyspaceSettings `json:"settings,omitzero"`
	Voters   int              `json:"voters,omitempty"`
	OwnLog   bool             `json:"own_log,omitempty"`

	// Copies lists the copies at the nodes that have answered, the most recent first.
	Copies []RemovedCopy `json:"copies"`
}

// A RemovedCopy is one node's copy of a [RemovedKeyspace].
type RemovedCopy struct {
	Node   string `json:"node"`
	Writes uint64 `json:"writes"`
	Bytes  int64  `json:"bytes"`
	Saving bool   `json:"saving,omitempty"` // the node is still writing the copy
}

// RemovedKeyspaces lists the removed keyspaces that "meshkv keyspace restore" can bring back, newest
// first. If name is not empty, it lists only those with that name. It requires admin permission.
func (c *Client) RemovedKeyspaces(ctx context.Context, name string) ([]RemovedKeyspace, error) {
	return documentOf[[]RemovedKeyspace](c.Call(ctx, &Call{Op: OpRemovedKeyspaces, Keyspace: name}))
}
