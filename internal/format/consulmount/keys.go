package consulmount

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/managed"
)

// Reserved starts the keys of a mounted keyspace that Consul's clients cannot name.
const Reserved = "~meshkv/"

// The reserved keys that this package writes. Package managed says what repairs do with them.
const (
	// FolderKey stores the Consul key that equals the prefix, because no key may be empty.
	FolderKey = managed.ConsulFolderKey
	// FlagsKey is the map that [Flags] describes.
	FlagsKey = managed.ConsulFlagsKey
	// CopiesKey is a map with a field for each key that an unfinished move has added. The field's
	// name is the hash of the key, and its value is the hash of the value that the move wrote.
	CopiesKey = managed.ConsulCopiesKey
)

// IsForeign reports whether a key of a mounted keyspace has a reserved name that belongs to
// another feature, such as "meshkv files".
func IsForeign(name string) bool {
	return strings.HasPrefix(name, Reserved) && name != FolderKey && name != FlagsKey && name != CopiesKey
}

// MaxValue is the limit of eventual keyspaces on the size of a value.
const MaxValue = 64 << 10

var errReserved = fmt.Errorf("%w: names that start with %s are reserved; choose another", client.ErrBadRequest, Reserved)

// A Pair is one Consul key.
type Pair struct {
	Key     string // with the prefix
	Value   []byte
	Flags   uint64
	Version client.Version
}

// Stored returns the name in the eventual keyspace of a Consul key that has the mount's prefix.
func (m Mount) Stored(key string) string {
	if key == m.Prefix {
		return FolderKey
	}
	return key[len(m.Prefix):]
}

// Pair converts an entry of the eventual keyspace, without its flags. It reports false if the
// entry has a reserved name.
func (m Mount) Pair(e *client.Entry) (Pair, bool) {
	p := Pair{Key: m.Prefix + e.Key, Value: e.Value, Version: e.Version}
	if e.Key == FolderKey {
		p.Key = m.Prefix
		return p, true
	}
	return p, !strings.HasPrefix(e.Key, Reserved)
}

// Check returns an error unless the eventual keyspace can store p.
func (m Mount) Check(p *Pair) error {
	switch name := p.Key[len(m.Prefix):]; {
	case strings.HasPrefix(name, Reserved):
		return errReserved
	case len(name) > client.MaxKey:
		return fmt.Errorf("%w: in the eventual keyspace %s, a key has at most %d bytes after the prefix", client.ErrBadRequest, m.Keyspace, client.MaxKey)
	case len(p.Value) > MaxValue:
		return fmt.Errorf("%w: in the eventual keyspace %s, a value has at most %d KiB", client.ErrTooLarge, m.Keyspace, MaxValue>>10)
	}
	return nil
}

// Put returns the changes that store p: one for its value, and one for its flags.
func (m Mount) Put(p *Pair) []client.Change {
	name := m.Stored(p.Key)
	return []client.Change{{Verb: client.VerbPut, Key: name, Value: p.Value}, SetFlags(name, p.Value, p.Flags)}
}

// Delete returns the changes that delete a Consul key: one for its value, and one for its flags.
func (m Mount) Delete(key string) []client.Change {
	return []client.Change{{Verb: client.VerbDelete, Key: m.Stored(key)}, SetFlags(m.Stored(key), nil, 0)}
}

func (m Mount) field(key string) string { return Field(m.Stored(key)) }

func readMap(ctx context.Context, ks client.Keyspace, key string, o *client.ElementsOptions) (map[string]string, error) {
	fields := make(map[string]string)
	for e, err := range ks.Elements(ctx, key, o) {
		if errors.Is(err, client.ErrNotFound) {
			break
		} else if err != nil {
			return nil, fmt.Errorf("read %s/%s: %w", ks.Name(), key, err)
		}
		fields[e.Path[0]] = string(e.Value)
	}
	return fields, nil
}

// Batches splits changes into the parts that fit in one Update each.
func Batches(changes []client.Change) (batches [][]client.Change) {
	var batch client.Portion
	for _, c := range changes {
		if !batch.Add(c) {
			batches = append(batches, batch.Take())
			batch.Add(c)
		}
	}
	if !batch.Empty() {
		batches = append(batches, batch.Take())
	}
	return batches
}
