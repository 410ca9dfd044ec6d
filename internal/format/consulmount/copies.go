package consulmount

import (
	"context"
	"maps"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/managed"
)

// Copies records the keys that an unfinished move has added to the eventual keyspace, as opposed
// to those that the keyspace had before.
type Copies struct {
	mount  Mount
	fields map[string]string
}

// MarkCopy returns the change that adds p to the Copies. It must precede the changes of Put.
func (m Mount) MarkCopy(p *Pair) client.Change {
	return client.Change{Verb: client.VerbMapPut, Key: CopiesKey, Path: []string{m.field(p.Key)}, Value: []byte(managed.ConsulHash(p.Value))}
}

// MarkMove returns the change that must precede all others of a move. The record is then not empty
// until the move ends, by which an undo recognizes the move's writes.
func MarkMove() client.Change {
	return client.Change{Verb: client.VerbMapPut, Key: CopiesKey, Path: []string{"move"}}
}

// ReadCopies reads the Copies of the eventual keyspace ks.
func (m Mount) ReadCopies(ctx context.Context, ks client.Keyspace) (Copies, error) {
	fields, err := readMap(ctx, ks, CopiesKey, &client.ElementsOptions{Type: client.TypeMap})
	return Copies{m, fields}, err
}

// Empty reports whether the move has written nothing.
func (c Copies) Empty() bool { return len(c.fields) == 0 }

// Has reports whether p is a copy whose value nobody has changed.
func (c Copies) Has(p *Pair) bool {
	return c.fields[c.mount.field(p.Key)] == managed.ConsulHash(p.Value)
}

// Forget returns the changes that empty the record. They leave the keys in place.
func (c Copies) Forget() (changes []client.Change) {
	for _, field := range slices.Sorted(maps.Keys(c.fields)) {
		changes = append(changes, client.Change{Verb: client.VerbMapRemove, Key: CopiesKey, Path: []string{field}})
	}
	return changes
}
