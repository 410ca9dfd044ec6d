// Package keypath parses the KEYSPACE/KEY arguments with which users name keys on
// the command line and in the demo shell. All its errors are usage errors.
package keypath

import (
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/format/display"
)

// Parse splits KEYSPACE/KEY. The key is everything after the first slash, including any
// further slashes.
func Parse(arg string) (keyspace, key string, err error) {
	keyspace, key, found := strings.Cut(arg, "/")
	if err := CheckKeyspace(keyspace); err != nil {
		return "", "", err
	}
	switch {
	case !found || key == "":
		return "", "", usererr.Usagef("%q has no key; use KEYSPACE/KEY, such as nodes/host-1", display.Printable(arg))
	case len(key) > client.MaxKey:
		return "", "", usererr.Usagef("the key has %d bytes, but must have 1 to %d", len(key), client.MaxKey)
	}
	return keyspace, key, nil
}

// ParsePrefix splits KEYSPACE[/PREFIX].
func ParsePrefix(arg string) (keyspace, prefix string, err error) {
	keyspace, prefix, _ = strings.Cut(arg, "/")
	if err := CheckKeyspace(keyspace); err != nil {
		return "", "", err
	}
	if len(prefix) > client.MaxKey {
		return "", "", usererr.Usagef("the prefix has %d bytes, but a key has at most %d", len(prefix), client.MaxKey)
	}
	return keyspace, prefix, nil
}

// CheckKeyspace returns a usage error if name is not a valid keyspace name. It accepts
// system keyspaces, because they can be read; the node rejects other operations on
// them.
func CheckKeyspace(name string) error {
	if name == "" {
		return usererr.Usagef("invalid keyspace name \"\": keys are written KEYSPACE/KEY, without a leading slash")
	}
	if client.CheckKeyspaceAddress(name) != nil {
		return usererr.Usagef("invalid keyspace name %q: use 1 to 63 of a-z 0-9 . _ -, starting with a letter or digit (keys are written KEYSPACE/KEY)", display.Printable(name))
	}
	return nil
}

// CheckKeyspaces returns the error of [CheckKeyspace] for the first invalid name.
func CheckKeyspaces(names []string) error {
	for _, name := range names {
		if err := CheckKeyspace(name); err != nil {
			return err
		}
	}
	return nil
}
