package host

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/consensus/placement"
)

// System is the name of the keyspace that holds the placement table.
const System = "_system"

// Key prefixes in the placement table.
const (
	serversPrefix   = "servers/"
	keyspacesPrefix = "keyspaces/"
)

// An Entry is the committed record of one strong keyspace in the placement table, with
// the revision that wrote it. Of two entries for a keyspace, the later one wins; see
// [Entry.After].
type Entry struct {
	Revision uint64 `json:"revision"`
	// LogRevision is set if the keyspace shares its Raft group with others. The group
	// then has an entry of its own, from which the members and group ID are copied into
	// this entry. LogRevision is the revision of that record, or 0 if nothing was copied.
	LogRevision uint64             `json:"log_revision,omitempty"`
	Cluster     string             `json:"cluster"` // cluster ID; entries of other clusters are ignored
	Keyspace    placement.Keyspace `json:"keyspace"`
}

// After reports whether e is newer than o, an entry of the same keyspace. It compares
// Revision first, and uses LogRevision only to break a tie. A change to the keyspace
// itself therefore always wins over a change to the Raft group that it shares.
func (e Entry) After(o Entry) bool {
	return cmp.Or(cmp.Compare(e.Revision, o.Revision), cmp.Compare(e.LogRevision, o.LogRevision)) > 0
}

// withLog returns e with the members and group ID of the Raft group that it shares with
// other keyspaces. The argument log is that group's placement entry.
func (e Entry) withLog(log Entry) Entry {
	e.Keyspace, e.LogRevision = e.Keyspace.WithLog(&log.Keyspace), log.Revision
	return e
}

// MarshalEntry encodes e in the form in which it is published to all nodes.
func MarshalEntry(e Entry) ([]byte, error) { return json.Marshal(e) }

// ParseEntry is the inverse of MarshalEntry.
func ParseEntry(b []byte) (Entry, error) {
	var e Entry
	if err := json.Unmarshal(b, &e); err != nil {
		return Entry{}, fmt.Errorf("parse the placement entry of a strong keyspace: %w", err)
	}
	if e.Keyspace.Name == "" || e.Revision == 0 || e.Cluster == "" {
		return Entry{}, errors.New("the placement entry of a strong keyspace is corrupt: the keyspace name, revision or cluster ID is missing")
	}
	return e, nil
}

// entryAt reads the entry of the named keyspace from a view of the placement table. ok
// is false if there is none.
func (h *Host) entryAt(v *machine.View, name string) (e Entry, ok bool, err error) {
	m := v.Get(keyspacesPrefix + name)
	if m == nil {
		return Entry{}, false, nil
	}
	e, err = h.entryOf(m)
	return e, err == nil, err
}

func (h *Host) entryOf(m *machine.Entry) (Entry, error) {
	e := Entry{Revision: uint64(m.Mod), Cluster: h.identity.get().Cluster}
	if err := json.Unmarshal(m.Value, &e.Keyspace); err != nil {
		return Entry{}, fmt.Errorf("the placement table has a corrupt record: decode key %s: %w", m.Key, err)
	}
	return e, nil
}

// entriesOf returns all entries in a view of the placement table, sorted by name.
func (h *Host) entriesOf(v *machine.View) ([]Entry, error) {
	return valuesOf(v, keyspacesPrefix, h.entryOf)
}

// serversOf returns all servers in a view of the placement table, sorted by name.
func serversOf(v *machine.View) ([]placement.Server, error) {
	return valuesOf(v, serversPrefix, func(m *machine.Entry) (s placement.Server, err error) {
		err = json.Unmarshal(m.Value, &s)
		return s, err
	})
}

func valuesOf[T any](v *machine.View, prefix string, parse func(*machine.Entry) (T, error)) (all []T, err error) {
	res, err := v.Range(&machine.Get{Span: machine.Prefix(prefix)})
	if err != nil {
		return nil, err
	}
	for _, m := range res.Entries {
		t, err := parse(m)
		if err != nil {
			return nil, fmt.Errorf("read key %s of the placement table: %w", strings.TrimPrefix(m.Key, prefix), err)
		}
		all = append(all, t)
	}
	return all, nil
}
