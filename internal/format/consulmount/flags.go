package consulmount

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/managed"
)

// Flags holds the fields of the map FlagsKey. The name of a field is the hash of a key whose flags
// are not 0. Its value is "FLAGS HASH", with the hash of the value that the flags belong to. A value
// that wins over a concurrent one therefore never gets the loser's flags.
type Flags map[string]string

// Field returns the name of the field for a key of the eventual keyspace, in the maps FlagsKey and
// CopiesKey.
func Field(name string) string { return managed.ConsulHash([]byte(name)) }

// Of returns the flags of a key of the eventual keyspace, given its value.
func (f Flags) Of(name string, value []byte) (flags uint64) {
	if len(f) == 0 {
		return 0
	}
	if number, of, ok := strings.Cut(f[Field(name)], " "); ok && of == managed.ConsulHash(value) {
		flags, _ = strconv.ParseUint(number, 10, 64) // only SetFlags writes the field
	}
	return flags
}

// Add records a change, if that puts a field of the map.
func (f Flags) Add(c *client.Change) {
	if c.Key == FlagsKey && c.Verb == client.VerbMapPut {
		f[c.Path[0]] = string(c.Value)
	}
}

// SetFlags returns the change that stores the flags for a value of a key of the eventual keyspace.
func SetFlags(name string, value []byte, flags uint64) client.Change {
	c := client.Change{Verb: client.VerbMapRemove, Key: FlagsKey, Path: []string{Field(name)}}
	if flags != 0 {
		c.Verb, c.Value = client.VerbMapPut, fmt.Appendf(nil, "%d %s", flags, managed.ConsulHash(value))
	}
	return c
}

// ReadAllFlags reads the flags of all keys of ks.
func ReadAllFlags(ctx context.Context, ks client.Keyspace) (Flags, error) {
	return readMap(ctx, ks, FlagsKey, &client.ElementsOptions{Type: client.TypeMap})
}

// ReadFlags sets the flags of pairs, which were read from ks with their values.
func (m Mount) ReadFlags(ctx context.Context, ks client.Keyspace, pairs []Pair) error {
	o := client.ElementsOptions{Type: client.TypeMap, Seen: m.Copied}
	switch len(pairs) {
	case 0:
		return nil
	case 1:
		o.Under = []string{m.field(pairs[0].Key)}
	}
	fields, err := readMap(ctx, ks, FlagsKey, &o)
	if err != nil {
		return err
	}
	for i := range pairs {
		p := &pairs[i]
		p.Flags = Flags(fields).Of(m.Stored(p.Key), p.Value)
	}
	return nil
}
