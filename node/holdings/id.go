package holdings

import (
	"cmp"
	"strconv"
	"strings"
)

// The names of the system keyspaces, which every node replicates.
const (
	Members = "_members"   // the member directory
	Catalog = "_keyspaces" // the keyspace registry
	Strong  = "_strong"    // a gossiped copy of the placement entries
	Seals   = "_seals"     // which writes each ended incarnation made
)

// System returns the sorted names of the system keyspaces.
func System() []string { return []string{Catalog, Members, Seals, Strong} }

// IsSystem reports whether name is the name of a system keyspace.
func IsSystem(name string) bool {
	switch name {
	case Members, Catalog, Strong, Seals:
		return true
	}
	return false
}

// An ID identifies one generation of a keyspace. A keyspace that is removed and then
// created again has the next generation. Peers and the store refer to keyspaces by ID,
// so data of an old generation cannot reach a new one.
type ID struct {
	Name string
	Gen  uint64
}

// String returns "NAME" for generation 0, and "NAME#GEN" for later ones. Keyspace names
// cannot contain "#".
func (id ID) String() string {
	if id.Gen == 0 {
		return id.Name
	}
	return id.Name + "#" + strconv.FormatUint(id.Gen, 10)
}

// Compare orders by name, then by generation.
func (id ID) Compare(other ID) int {
	return cmp.Or(strings.Compare(id.Name, other.Name), cmp.Compare(id.Gen, other.Gen))
}

// inRegistry reports whether id is a user's eventual keyspace, the only kind that the
// keyspace registry contains. It returns false for system keyspaces, and for mirrors
// (read-only replicas of strong keyspaces), which it recognizes by the "~" in their names.
func (id ID) inRegistry() bool { return !IsSystem(id.Name) && !strings.Contains(id.Name, "~") }

// A Life is the registry entry of a keyspace name. Generation counts how often the
// keyspace has been removed. Removed is true until the keyspace is created again.
type Life struct {
	Generation uint64 `json:"generation"`
	Removed    bool   `json:"removed,omitempty"`
	Mode       string `json:"mode,omitempty"` // empty for an eventual keyspace
}

// Merge returns the later of two entries. The higher generation is later. If the
// generations are equal, an entry with Removed unset is later, because it means that
// the keyspace was created again after the removal. Merge is commutative, so a stale
// entry cannot undo a newer one.
func (l Life) Merge(other Life) Life {
	switch {
	case other.Generation > l.Generation:
		return other
	case other.Generation == l.Generation:
		l.Removed = l.Removed && other.Removed
	}
	return l
}

// Before reports whether l is an earlier registry entry than the argument, in the order
// that Merge uses.
func (l Life) Before(other Life) bool {
	return l.Generation < other.Generation || l.Generation == other.Generation && l.Removed && !other.Removed
}
