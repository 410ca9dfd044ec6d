package system

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/holdings"
)

// MaxKeyspaces is how many keyspaces a node replicates at most, not counting the system
// keyspaces. It bounds the resources that peers and clients can make a node allocate.
const MaxKeyspaces = 1024

// CheckUserName returns an error unless name is valid for a keyspace that users may modify.
func CheckUserName(name string) error {
	if IsReadOnly(name) {
		return fmt.Errorf("%w: %s is a system keyspace and is read-only; for your own keys, use a name that starts with a letter", client.ErrDenied, name)
	}
	return client.CheckKeyspaceName(name)
}

// IsReadOnly reports whether only nodes write to the keyspace, and users may just read it.
func IsReadOnly(name string) bool { return holdings.IsSystem(name) || name == client.ServicesKeyspace }

// IsListed reports whether the keyspace registry may have an entry with this name.
// Besides the keyspaces of users, it lists client.ServicesKeyspace, which is created on
// first use too.
func IsListed(name string) bool { return name == client.ServicesKeyspace || CheckUserName(name) == nil }

// IsMirror reports whether name is the internal name of a mirror, which is a read-only
// replica of a strong keyspace.
func IsMirror(name string) bool { return strings.HasSuffix(name, keyspace.MirrorSuffix) }

// IsInternal reports whether name belongs to a system keyspace or to a mirror (a
// read-only replica of a strong keyspace). The keyspace registry lists only the other
// keyspaces.
func IsInternal(name string) bool { return holdings.IsSystem(name) || IsMirror(name) }

// ParseID parses the output of [holdings.ID.String].
func ParseID(s string) (holdings.ID, error) {
	name, gen, hasGen := strings.Cut(s, "#")
	id := holdings.ID{Name: name}
	if hasGen {
		n, err := strconv.ParseUint(gen, 10, 64)
		if err != nil || n == 0 || strconv.FormatUint(n, 10) != gen {
			return id, fmt.Errorf("%w: invalid generation in keyspace ID %q: expected a positive number after #", client.ErrBadRequest, s)
		}
		id.Gen = n
	}
	return id, client.CheckKeyspaceName(strings.TrimSuffix(name, keyspace.MirrorSuffix))
}

// ErrRemoved returns the error for a call on a keyspace that has been removed.
func ErrRemoved(name string) error {
	return fmt.Errorf("%w: keyspace %s was removed", client.ErrNoKeyspace, name)
}
