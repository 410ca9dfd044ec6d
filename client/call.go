package client

import (
	"context"
	"math"
	"strings"
	"time"

	"github.com/meshkv/meshkv/internal/model/op"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// A Caller executes calls on keyspaces and on the cluster. Every layer between an
// application and a replica implements it: the remote [Client], a [RoamingSession], a
// node's router, and the connection to another member.
//
// A Caller must be safe for concurrent use. It must not modify the Call, except to
// store results through the output pointers in its options, such as GetOptions.Token.
//
// Low-level API: most applications do not need this.
type Caller interface {
	// Call executes any operation except OpWatch. For OpList and OpElements it returns
	// one page.
	Call(ctx context.Context, c *Call) (Reply, error)
	// Watch executes OpWatch.
	Watch(ctx context.Context, c *Call) (Watch, error)
}

// A Call is one operation and its arguments. The [Operation] constants list the fields
// that each operation uses. Nil options are equivalent to their zero value.
//
// Low-level API: most applications do not need this.
type Call struct {
	Op       Operation
	Keyspace string
	Key      string
	Value    []byte
	Steps    []Change
	Life     uint32

	Put      *PutOptions
	Get      *GetOptions
	Delete   *DeleteOptions
	List     *ListOptions
	Watch    *WatchOptions
	Update   *UpdateOptions
	Elements *ElementsOptions
	History  *HistoryOptions
	Settings *SettingsChange
	Spec     *KeyspaceSpec // Spec.Name is ignored; Keyspace holds the name
	Strong   *StrongCall
	Access   *AccessChange
	Join     *JoinTokenOptions
	Recover  *RecoverOptions
	Epoch    *EpochOptions
	Security *SecurityRestore
	Revoke   *RevokeOptions
	Service  *ServiceCall
	Past     *PastOptions

	// Member, if set, makes the receiving node relay the call to the named member,
	// which answers from its own state. Only reads can be relayed.
	Member string

	// ExpectStrong marks a call on keys that was made through a [Strong]. A node that cannot tell
	// yet whether the keyspace exists returns ErrJoining, instead of treating it as a new eventual
	// keyspace. Nodes of version 0.4 or earlier ignore the field. Since version 0.6, such a call
	// never creates an eventual keyspace. In an existing one it fails with ErrNeedsStrong, unless it is a keys-only
	// listing or only deletes keys, as the calls of [DeletePrefix] do. A watch is checked only when it opens.
	ExpectStrong bool

	// OnlyMissing makes an OpUpdate fail with ErrConflict if one of its keys exists at the node that
	// executes it. It exists for restores. Nodes of version 0.5 or earlier ignore the field.
	OnlyMissing bool
	// Combine, if not nil, relaxes OnlyMissing: the update may add to an existing counter, set, map or log. It omits
	// the equal value, elements, fields, capacity and deadline that the key already has, and a full log evicts the update's entries before newer ones.
	// Without OnlyMissing, the update continues the restore of a key that needs several updates.
	Combine *undo.Combine
	// IfFingerprint, if not 0, makes an OpUpdate fail with ErrConflict unless the contents that it would replace have this
	// hash at the node that executes it. It exists for restores. Nodes of version 0.5 or earlier ignore the field.
	IfFingerprint uint64

	// Author says who has made a write that one node forwards to another, for the keyspace's
	// history. In the call of a client, nodes ignore any value other than the mark of a restore.
	Author string

	// laterPage is set when a listing fetches its second or a later page. Such a call
	// waits for the consistency token that the previous page returned.
	laterPage bool
}

// cloneOptions returns a copy of c whose consistency token options can be changed
// without affecting c.
func (c *Call) cloneOptions() *Call {
	own := *c
	switch c.Op {
	case OpPut:
		own.Put = copyOf(c.Put)
	case OpGet, OpView:
		own.Get = copyOf(c.Get)
	case OpDelete:
		own.Delete = copyOf(c.Delete)
	case OpUpdate:
		own.Update = copyOf(c.Update)
	case OpList:
		own.List = copyOf(c.List)
	case OpElements:
		own.Elements = copyOf(c.Elements)
	}
	return &own
}

// A Reply is the result of a [Call]. The [Operation] constants list the fields that
// each operation sets.
//
// Low-level API: most applications do not need this.
type Reply struct {
	Version  Version
	Deleted  bool
	Entry    Entry
	Entries  []Entry
	Elements []Element
	More     bool // more items may follow the last of Entries or Elements
	Document any
}

// Changes reports whether the call may modify state. Such a call must not be retried
// blindly after an unknown outcome.
func (c *Call) Changes() bool {
	switch effect := operations[c.Op].Effect; {
	case effect != op.Varies:
		return effect != op.Read
	case c.Op == OpSettings:
		return c.Settings != nil && !c.Settings.Empty()
	}
	return c.Strong.Changes()
}

// relayable reports whether the call may be addressed to another node with Member.
func (c *Call) relayable() bool { return c.Op.Spec().Has(op.Relayable) }

// Waits returns how long the call may block in addition to its execution time, for
// example while it waits for a lock, for replica acknowledgments or for a consistency
// token. Zero means that the call does not block. A negative value means that it may
// block until its context is done.
func (c *Call) Waits() time.Duration {
	switch {
	case operations[c.Op].Deadline == op.Stream, c.After() != "":
		return -1
	case c.Op == OpMembers && c.Key != "":
		return op.MembersWait
	case c.Service != nil:
		return c.Service.Query.MaxWait()
	case c.Op == OpStrong:
		return time.Duration(min(max(c.Strong.Wait, 0), math.MaxInt32)) * time.Millisecond // clamped to prevent overflow; nodes enforce a far lower limit anyway
	case copyOf(c.Put).Acks.Waits(), copyOf(c.Delete).Acks.Waits(), copyOf(c.Update).Acks.Waits():
		return -1
	}
	return 0
}

// After returns the consistency token that the call waits for, or "" if there is none.
func (c *Call) After() Token {
	if after, _ := c.tokens(); after != nil {
		return *after
	}
	return ""
}

// Token returns the consistency token that executing the call stored in its options. It
// is empty if none was requested or the call has not run yet.
func (c *Call) Token() Token {
	if _, out := c.tokens(); out != nil && *out != nil {
		return **out
	}
	return ""
}

// tokens returns pointers to the two consistency token options of the call: the token
// to wait for, and the destination for the result's token. Both are nil if the call has
// no such options.
func (c *Call) tokens() (after *Token, out **Token) {
	switch {
	case c.Put != nil:
		return &c.Put.After, &c.Put.Token
	case c.Get != nil:
		return &c.Get.After, &c.Get.Token
	case c.Delete != nil:
		return &c.Delete.After, &c.Delete.Token
	case c.Update != nil:
		return &c.Update.After, &c.Update.Token
	case c.List != nil:
		return &c.List.Seen, &c.List.Token
	case c.Elements != nil:
		return &c.Elements.Seen, &c.Elements.Token
	}
	return nil, nil
}

// A Right is a permission that a call requires of its caller in a secured cluster.
type Right uint8

// The permissions. They are independent: write does not include read, and admin
// includes neither.
const (
	RightRead  Right = iota + 1
	RightWrite       // modify keys, locks, sessions and pools
	RightAdmin       // administrative operations
)

// A Scope is one permission that a call requires, and the keys that the permission must
// cover: a single Key, or the range [Key, End) as in [TxnGet]. If Key and End are
// empty, the scope is the whole keyspace. If Keyspace is empty too, the scope is the
// node or the cluster.
//
// Names of locks, elections and pools count as keys. An operation that reveals whether
// a key exists, such as a conditional put or a delete, also requires read permission.
//
// Low-level API: most applications do not need this.
type Scope struct {
	Right    Right
	Keyspace string
	Key, End string
}

// Scopes returns all permissions that the call requires.
func (c *Call) Scopes() []Scope {
	whole := Scope{Right: RightRead, Keyspace: c.Keyspace}
	key := whole
	key.Key = c.Key
	if c.Op == OpMoveConsulPrefix { // the caller could otherwise read or write one keyspace through the other
		strong, _, _ := strings.Cut(c.Key, "/")
		var scopes []Scope
		for _, right := range [...]Right{RightAdmin, RightRead, RightWrite} {
			scopes = append(scopes, Scope{Right: right, Keyspace: c.Keyspace}, Scope{Right: right, Keyspace: strong})
		}
		return scopes
	}
	switch admin := (Scope{Right: RightAdmin, Keyspace: c.Keyspace}); c.Op {
	case OpErasure, OpRemovedKeyspaces, OpInspectRemoved:
		return []Scope{admin}
	case OpReadRemoved:
		return []Scope{admin, whole}
	}
	if c.Op == OpWatch && c.Watch.Contents() { // the snapshot ignores the prefix
		return []Scope{whole}
	}
	scope := operations[c.Op].Scope
	switch scope {
	case op.ScopePrefix:
		if key.End = PrefixEnd(c.Key); c.Op == OpPlanUndo || c.Op == OpUndo {
			return c.undoScopes(key)
		}
		return []Scope{key}
	case op.ScopeKey:
		if !c.Changes() {
			return []Scope{key}
		}
		write := key
		write.Right = RightWrite
		if o := c.Put; c.Op == OpPut && (o == nil || !o.IfAbsent && o.IfVersion.IsZero() && o.Guard.Lock == "") {
			return []Scope{write}
		}
		scopes := []Scope{write, key}
		if c.Op == OpPut && c.Put.Guard.Lock != "" {
			scopes = append(scopes, Scope{Right: RightRead, Keyspace: c.Keyspace, Key: c.Put.Guard.Lock})
		}
		return scopes
	case op.ScopeSteps:
		scopes := make([]Scope, len(c.Steps), len(c.Steps)+1)
		for i := range c.Steps {
			scopes[i] = Scope{Right: RightWrite, Keyspace: c.Keyspace, Key: c.Steps[i].Key}
		}
		if c.Update != nil && c.Update.Override {
			scopes = append(scopes, Scope{Right: RightAdmin, Keyspace: c.Keyspace})
		}
		if c.condition() != (op.Condition{}) {
			for i := range c.Steps {
				scopes = append(scopes, Scope{Right: RightRead, Keyspace: c.Keyspace, Key: c.Steps[i].Key})
			}
		}
		return scopes
	case op.ScopeStrong:
		return c.Strong.scopes(c.Keyspace)
	case op.ScopeService:
		if c.Changes() {
			return []Scope{{Right: RightWrite, Keyspace: ServicesKeyspace}} // enough for every change; a node also accepts permission on only the affected service
		}
	case op.ScopeAllKeyspaces:
		return []Scope{{Right: RightRead, Keyspace: "*"}}
	}
	if c.Changes() || scope == op.ScopeAdmin {
		whole.Right = RightAdmin
	}
	if scope != op.ScopeKeyspace && scope != op.ScopePeers { // a cluster-wide call needs a cluster-wide permission, even if it names a keyspace
		whole.Keyspace = ""
	}
	return []Scope{whole}
}

func (c *StrongCall) scopes(keyspace string) []Scope {
	s := Scope{Right: RightRead, Keyspace: keyspace}
	switch scope := c.Kind.Spec().Scope; {
	case scope == op.StrongTxn && c.Txn != nil:
		if touched := c.Txn.scopes(keyspace, nil); len(touched) > 0 {
			return touched
		}
		return []Scope{s} // even an empty transaction reveals the revision
	case scope == op.StrongProgram && c.Program != nil:
		return programScopes(keyspace, c.Program)
	case scope == op.StrongAdmin:
		return []Scope{{Right: RightAdmin, Keyspace: keyspace}}
	case scope == op.StrongRange:
		if c.Range != nil {
			s.Key, s.End = c.Range.Key, c.Range.End
		}
	case scope != op.StrongKeyspace:
		s.Key = c.Name
	}
	if c.Changes() {
		s.Right = RightWrite
	}
	return []Scope{s}
}

// scopes appends the permissions that the transaction requires for both of its
// branches.
func (t *Txn) scopes(keyspace string, out []Scope) []Scope {
	for i := range t.Compares {
		out = append(out, Scope{RightRead, keyspace, t.Compares[i].Key, t.Compares[i].End})
	}
	for _, ops := range [...][]TxnOp{t.Then, t.Else} {
		for i := range ops {
			switch op := &ops[i]; {
			case op.Put != nil:
				out = append(out, Scope{RightWrite, keyspace, op.Put.Key, ""})
				if op.Put.plain() {
					continue
				}
				out = append(out, Scope{RightRead, keyspace, op.Put.Key, ""})
			case op.Delete != nil: // also needs read permission, because the result reveals how many keys existed
				out = append(out, Scope{RightWrite, keyspace, op.Delete.Key, op.Delete.End}, Scope{RightRead, keyspace, op.Delete.Key, op.Delete.End})
			case op.Get != nil:
				out = append(out, Scope{RightRead, keyspace, op.Get.Key, op.Get.End})
			case op.Txn != nil:
				out = op.Txn.scopes(keyspace, out)
			}
		}
	}
	return out
}

// copyOf returns a pointer to a copy of *p, or to a zero T if p is nil.
func copyOf[T any](p *T) *T {
	var v T
	if p != nil {
		v = *p
	}
	return &v
}
