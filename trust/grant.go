package trust

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/meshkv/meshkv/crdt"
)

// ErrGrant means that a grant is invalid. The error text explains the correct form.
var ErrGrant = errors.New("invalid grant")

// A Right is a permission that can be granted to a client.
type Right uint8

// The permissions. None of them implies another.
const (
	Read Right = iota + 1
	Write
	Admin
)

// String returns the name of the permission, as used in CLI flags.
func (r Right) String() string {
	switch r {
	case Read:
		return "read"
	case Write:
		return "write"
	case Admin:
		return "admin"
	}
	return "unknown"
}

// eventualSuffix is appended to a keyspace name to address an eventual keyspace that is
// hidden by a strong keyspace of the same name. A grant on the name covers both.
const eventualSuffix = "~eventual"

// servicesKeyspace is client.ServicesKeyspace. Unlike the other system keyspaces, it can
// be granted like the keyspace of a user.
const servicesKeyspace = "_services"

// allKeyspaces is the pattern that matches every keyspace.
const allKeyspaces = "*"

// keyspacePattern matches a keyspace name, a name prefix followed by "*", or "*" alone.
var keyspacePattern = regexp.MustCompile(`^(\*|` + servicesKeyspace + `|[a-z0-9][a-z0-9._-]{0,62}|[a-z0-9][a-z0-9._-]{0,61}\*)$`)

// A Grant gives one permission on the keys with a prefix, in one or more keyspaces.
// Grants are additive; there are no deny rules.
type Grant struct {
	Right    Right
	Keyspace string // a keyspace name, or a name prefix followed by "*"
	Prefix   string // literal key prefix; empty means the whole keyspace
}

// String formats the grant's scope as KEYSPACE[/PREFIX]. It omits the permission.
func (g Grant) String() string {
	if g.Prefix == "" {
		return g.Keyspace
	}
	return g.Keyspace + "/" + g.Prefix
}

// ParseGrant parses the output of String. "KEYSPACE/" also means the whole keyspace.
// The error matches ErrGrant.
func ParseGrant(right Right, text string) (Grant, error) {
	g := Grant{Right: right}
	g.Keyspace, g.Prefix, _ = strings.Cut(text, "/")
	return g, g.check()
}

func (g Grant) check() error {
	problem := ""
	switch {
	case g.Right < Read || g.Right > Admin:
		problem = "the permission must be read, write or admin"
	case g.Keyspace == "":
		problem = "a grant must start with a keyspace name, or * for all keyspaces"
	case strings.HasPrefix(g.Keyspace, "_") && g.Keyspace != servicesKeyspace:
		problem = "system keyspaces need admin on * (all keyspaces), and cannot be granted individually"
	case strings.Contains(strings.TrimSuffix(g.Keyspace, "*"), "*"):
		problem = "* is allowed only at the end of the keyspace name"
	case !keyspacePattern.MatchString(g.Keyspace):
		problem = "a keyspace name has 1 to 63 characters from a-z 0-9 . _ -, and starts with a letter or digit"
	case g.Right == Admin && g.Prefix != "":
		problem = "admin applies to whole keyspaces and cannot have a prefix"
	case len(g.Prefix) > crdt.MaxKeyBytes:
		problem = fmt.Sprintf("the prefix is longer than a key can be, %d bytes", crdt.MaxKeyBytes)
	default:
		return nil
	}
	return fmt.Errorf("%w: %v on %.100q: %s", ErrGrant, g.Right, g.String(), problem)
}

// Keys is the range of keys [From, To) that a request accesses.
type Keys struct {
	From string
	To   string // exclusive; empty means unbounded
}

// Whole is the range of all keys in a keyspace.
var Whole = Keys{}

// Key returns the range that contains only key.
func Key(key string) Keys { return Keys{From: key, To: key + "\x00"} }

// Prefix returns the range of all keys that start with prefix.
func Prefix(prefix string) Keys { return Keys{From: prefix, To: prefixEnd(prefix)} }

// prefixEnd returns the smallest key that is greater than all keys with the given
// prefix, or "" if there is none.
func prefixEnd(prefix string) string {
	for i := len(prefix) - 1; i >= 0; i-- {
		if b := prefix[i]; b < 0xff {
			return prefix[:i] + string([]byte{b + 1})
		}
	}
	return ""
}

// within reports whether all keys in k start with prefix. It returns false for an
// inverted range (To < From), because the code that executes the request might not
// treat that range as empty.
func (k Keys) within(prefix string) bool {
	if k.To != "" && k.To < k.From {
		return false
	}
	end := prefixEnd(prefix)
	return k.From >= prefix && (end == "" || k.To != "" && k.To <= end)
}

// Allows reports whether this grant alone gives the permission on the whole key range,
// in the given keyspace.
func (g Grant) Allows(right Right, keyspace string, keys Keys) bool {
	return g.appliesTo(right, keyspace) && keys.within(g.Prefix)
}

// appliesTo reports whether the grant gives the permission in keyspace, ignoring the
// key prefix.
func (g Grant) appliesTo(right Right, keyspace string) bool {
	if strings.HasPrefix(keyspace, "_") && keyspace != servicesKeyspace { // system keyspaces require admin on *
		return g.Right == Admin && g.Keyspace == allKeyspaces
	}
	keyspace = strings.TrimSuffix(keyspace, eventualSuffix)
	namePrefix, wildcard := strings.CutSuffix(g.Keyspace, "*")
	return g.Right == right && (keyspace == g.Keyspace || wildcard && strings.HasPrefix(keyspace, namePrefix))
}

// Grants is the set of a client's permissions.
type Grants []Grant

// Allow reports whether a single grant gives the permission on the whole key range. It
// does not combine grants that each cover part of the range.
func (gs Grants) Allow(right Right, keyspace string, keys Keys) bool {
	for _, g := range gs {
		if g.Allows(right, keyspace, keys) {
			return true
		}
	}
	return false
}

// AllowKey is like Allow for a single key. It does not allocate, because every read
// calls it.
func (gs Grants) AllowKey(right Right, keyspace, key string) bool {
	for i := range gs {
		if strings.HasPrefix(key, gs[i].Prefix) && gs[i].appliesTo(right, keyspace) {
			return true
		}
	}
	return false
}
