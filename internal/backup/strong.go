package backup

import (
	"fmt"

	"github.com/meshkv/meshkv/client"
)

// StrongChange returns the change under which a key of a strong keyspace is saved. It is a
// put whose otherwise unused fields N and Bound hold the key's metadata; see [Metadata].
func StrongChange(e *client.StrongEntry) client.Change {
	return client.Change{
		Verb: client.VerbPut, Key: e.Key, Value: e.Value, Expires: e.Expires(), Ephemeral: e.Session != 0, N: int64(e.Flags), Bound: int64(e.LockIndex),
	}
}

// Metadata returns the metadata in a change from [StrongChange].
func Metadata(c *client.Change) (flags, lockIndex uint64) { return uint64(c.N), uint64(c.Bound) }

// checkStrong validates the changes of a strong keyspace.
func checkStrong(changes []client.Change) error {
	for i := range changes {
		if c := &changes[i]; c.Verb != client.VerbPut || c.Key == "" || len(c.Key) > client.MaxStrongKey {
			return fmt.Errorf("the backup is damaged: a strong keyspace has a %v of a key of %d bytes", c.Verb, len(c.Key))
		}
	}
	return nil
}
