package client

import (
	"fmt"
	"strings"
)

// EventualSuffix is appended to the name of a strong keyspace to address an eventual
// keyspace of the same name. Both can exist, because nodes may write to NAME as an
// eventual keyspace before they learn that NAME is strong. The strong keyspace then
// hides that data, which can still be read or removed as NAME~eventual.
const EventualSuffix = "~eventual"

// maxKeyspaceName is the maximum length of a keyspace name in bytes.
const maxKeyspaceName = 63

// CheckKeyspaceName validates a keyspace name. A name has 1 to 63 characters from a-z
// 0-9 . _ - and starts with a letter or digit. The names of the system keyspaces are
// valid too. The error matches ErrBadRequest.
func CheckKeyspaceName(name string) error {
	switch name {
	case "_keyspaces", "_members", "_seals", "_strong", ServicesKeyspace: // read-only system keyspaces
		return nil
	}
	ok := len(name) >= 1 && len(name) <= maxKeyspaceName
	for i := range len(name) {
		switch b := name[i]; {
		case b >= 'a' && b <= 'z', b >= '0' && b <= '9':
		case i > 0 && (b == '.' || b == '_' || b == '-'):
		default:
			ok = false
		}
	}
	if !ok {
		return fmt.Errorf("%w: keyspace name %q: use 1 to 63 of a-z 0-9 . _ -, beginning with a letter or digit", ErrBadRequest, name)
	}
	return nil
}

// CheckKeyspaceAddress is like CheckKeyspaceName, but also accepts a name that ends in
// EventualSuffix. Use it for calls on existing keyspaces.
//
// Low-level API: most applications do not need this.
func CheckKeyspaceAddress(name string) error {
	return CheckKeyspaceName(strings.TrimSuffix(name, EventualSuffix))
}

// MaxKey is the maximum length of a key in bytes. It also limits prefixes and the names
// of locks, elections and pools.
const MaxKey = 1024

// CheckKey validates the length of a key. The error matches ErrBadRequest.
func CheckKey(key string) error {
	if len(key) == 0 || len(key) > MaxKey {
		return fmt.Errorf("%w: a key must be 1 to %d bytes, got %d", ErrBadRequest, MaxKey, len(key))
	}
	return nil
}
