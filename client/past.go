package client

import (
	"context"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/meshkv/meshkv/internal/model/undo"
)

// A PastReader reads the history of eventual and strong keyspaces. Both an embedded node and a
// remote [Client] implement it. Each call needs the permission to read the keys that it covers.
//
// The state of an eventual keyspace at a time is the state that one node, [Past.Node], had when
// its clock showed that time. If no node knows that state, GetAt and ListAt return an error that
// matches ErrCompacted and says which times are available.
type PastReader interface {
	// GetAt returns a plain value as it was, in [Past.Entry].
	GetAt(ctx context.Context, keyspace, key string, when Moment) (Past, error)
	// ListAt returns one page of the keys with a prefix as they were, in [Past.Contents].
	ListAt(ctx context.Context, keyspace, prefix string, o PastOptions) (Past, error)
	// ChangesSince returns one page of the later changes to the keys with a prefix, in
	// [Past.Changes]. If changes may be missing, it returns the others and sets [Past.Gap].
	ChangesSince(ctx context.Context, keyspace, prefix string, o PastOptions) (Past, error)
}

// A Moment is a time in the past. The zero value is the present.
type Moment struct {
	// At is the time, by the clock of the node that has the history.
	At time.Time `json:"at,omitzero"`
	// Ago applies if At is zero. Unlike At, it does not depend on clock skew.
	Ago time.Duration `json:"ago,omitempty"`
	// Node, if not empty, selects the node whose history of an eventual keyspace is read. Set it
	// to [Past.Node] if At comes from a [Past], because the same change has another time at
	// each node.
	Node string `json:"node,omitempty"`
}

// PastOptions configure the calls of a [PastReader].
type PastOptions struct {
	Moment
	// Cursor continues with the page after the one that returned it as [Past.Next]. Moment is
	// then ignored.
	Cursor string `json:"cursor,omitempty"`
	// Limit is the maximum number of changes in a page of ChangesSince. Default and at most 10,000.
	Limit int `json:"limit,omitempty"`
	// OtherKeepers makes ChangesSince also read the histories of these nodes; see [Past.OtherKeepers].
	// It must be the same for all pages. It is a pointer so that PastOptions remains comparable.
	OtherKeepers *[]string `json:"other_keepers,omitempty"`
	// Undo is the argument of OpPlanUndo and OpUndo. It exists for the meshkv command; its type is
	// not covered by the compatibility promise.
	Undo *undo.Request `json:"undo,omitempty"`
}

// A Past is a result of a [PastReader].
type Past struct {
	Node string    `json:"node"` // the node whose history was read
	At   time.Time `json:"at"`   // the requested time, by that node's clock
	Now  time.Time `json:"now"`  // that node's clock
	// Late is the number of changes that reached Node after At, but may have been made before,
	// because of a partition or a slow clock. They count as made after At.
	Late int `json:"late,omitempty"`
	// Repaired is above 0 if changes after At have reached Node through anti-entropy, which carries
	// neither their authors nor their exact times.
	Repaired int `json:"-" msgpack:",omitempty"`
	// Gap, if not empty, says why changes may be missing. From is then the time at which the
	// history starts, if that is after At.
	Gap  string    `json:"gap,omitempty"`
	From time.Time `json:"from,omitzero"`
	// Gaps lists the periods after At whose changes may be missing. Nodes of version 0.4 set
	// only Gap.
	Gaps []PastGap `json:"gaps,omitempty" msgpack:",omitempty"`
	// OtherKeepers is set in the first page of ChangesSince if some changes have reached Node late, as after a
	// partition. To list them with their authors, and at the times when they were made, repeat the call with
	// these nodes in [PastOptions.OtherKeepers], and with At and Node as its Moment.
	OtherKeepers []string `json:"-" msgpack:",omitempty"`

	Entry *Entry `json:"entry,omitempty"`
	// Contents holds changes that would recreate the keys, in key order, as in [Contents]. The
	// changes of a key may span pages. In a strong keyspace, N holds Consul's flags.
	Contents []Change     `json:"-"`
	Changes  []PastChange `json:"changes,omitempty"` // newest first
	Next     string       `json:"next,omitempty"`    // the cursor of the next page; empty on the last page
	// Undo is the result of OpPlanUndo and OpUndo; see [PastOptions.Undo].
	Undo *undo.Result `json:"-" msgpack:",omitempty"`
}

// A PastGap is a period whose changes may be missing from a history.
type PastGap struct {
	From   time.Time `json:"from,omitzero"` // zero if the history starts at To
	To     time.Time `json:"to"`
	Reason string    `json:"reason"`
}

// A PastChange is a change of a key's visible value.
type PastChange struct {
	Key      string
	Time     time.Time  // when the change took effect at [Past.Node]
	Origin   string     // the node that made the change; empty if unknown
	Old, New *PastValue // nil if the key did not exist
	// Client is the authenticated client that made the change; empty if there is none, or if it
	// is unknown. The writes of 'meshkv undo' have a name that ends with "undo-" and an ID.
	Client string `msgpack:",omitempty"`
	// RestoresKeyspace is true if the change has restored a removed keyspace. No undo reverts it.
	RestoresKeyspace bool `msgpack:",omitempty"`
	// RemovesKeyspace is true if the change is the removal of a keyspace that has been restored since, and
	// an undo can revert the changes before it.
	RemovesKeyspace bool `msgpack:",omitempty"`
	// Late is true if the change may have been made well before Time, at which it arrived.
	Late bool `msgpack:",omitempty"`
}

// A PastValue is the value of a key before or after a [PastChange].
type PastValue struct {
	Type Type `json:"type,omitempty"`
	// Value is a description for people, unless Type is TypeRegister.
	Value     []byte    `json:"value"`
	Expires   time.Time `json:"expires,omitzero"`
	Ephemeral bool      `json:"ephemeral,omitempty"`
}

// MarshalJSON encodes c in the format of the HTTP API.
func (c PastChange) MarshalJSON() ([]byte, error) {
	return marshalPlain(struct {
		keyJSON
		Time   time.Time  `json:"time"`
		Origin string     `json:"origin,omitempty"`
		Client string     `json:"client,omitempty"`
		Old    *PastValue `json:"old,omitempty"`
		New    *PastValue `json:"new,omitempty"`
	}{keyOf(c.Key), c.Time.UTC(), c.Origin, c.Client, c.Old, c.New})
}

// MarshalJSON encodes p in the format of the HTTP API.
func (p Past) MarshalJSON() ([]byte, error) {
	type content struct {
		keyJSON
		Verb      string    `json:"verb"`
		Path      []string  `json:"path,omitempty"`
		PathB64   [][]byte  `json:"path_b64,omitempty"`
		Value     []byte    `json:"value,omitzero"`
		N         int64     `json:"n,omitempty"`
		Expires   time.Time `json:"expires,omitzero"`
		Ephemeral bool      `json:"ephemeral,omitempty"`
	}
	contents := make([]content, len(p.Contents))
	for i, c := range p.Contents {
		out := content{keyOf(c.Key), c.Verb.String(), c.Path, nil, c.Value, c.N, c.Expires.UTC(), c.Ephemeral}
		if slices.ContainsFunc(c.Path, func(name string) bool { return !utf8.ValidString(name) }) {
			for _, name := range c.Path {
				out.Path, out.PathB64 = nil, append(out.PathB64, []byte(name))
			}
		}
		contents[i] = out
	}
	type plain Past
	p.At, p.Now, p.From = p.At.UTC(), p.Now.UTC(), p.From.UTC()
	return marshalPlain(struct {
		plain
		Contents []content `json:"contents,omitempty"`
	}{plain(p), contents})
}

var _ PastReader = (*Client)(nil)

// GetAt implements PastReader.
func (c *Client) GetAt(ctx context.Context, keyspace, key string, when Moment) (Past, error) {
	return documentOf[Past](c.Call(ctx, &Call{Op: OpGetAt, Keyspace: keyspace, Key: key, Past: &PastOptions{Moment: when}}))
}

// ListAt implements PastReader.
func (c *Client) ListAt(ctx context.Context, keyspace, prefix string, o PastOptions) (Past, error) {
	return documentOf[Past](c.Call(ctx, &Call{Op: OpListAt, Keyspace: keyspace, Key: prefix, Past: &o}))
}

// ChangesSince implements PastReader.
func (c *Client) ChangesSince(ctx context.Context, keyspace, prefix string, o PastOptions) (Past, error) {
	return documentOf[Past](c.Call(ctx, &Call{Op: OpChangesSince, Keyspace: keyspace, Key: prefix, Past: &o}))
}

// undoScopes implements Scopes for OpPlanUndo and OpUndo, given the permission to read the prefix.
func (c *Call) undoScopes(read Scope) []Scope {
	request := copyOf(copyOf(c.Past).Undo)
	if request.OneKey && c.Key != "" {
		read.End = ""
	}
	if c.Op == OpPlanUndo {
		return []Scope{read}
	}
	write := read
	if write.Right = RightWrite; request.Write.Override {
		return []Scope{write, read, {Right: RightAdmin, Keyspace: c.Keyspace}}
	}
	return []Scope{write, read}
}
