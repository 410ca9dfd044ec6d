package repair

import (
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// Counts are the numbers of keys that a repair has put, deleted or left alone.
type Counts struct {
	Put     int `json:"put"`
	Deleted int `json:"deleted"`
	Equal   int `json:"equal"`
	Left    int `json:"left"` // keys that are skipped or kept
}

// Count adds a key with the given action, which is empty or undo.Skip if the key is left alone.
func (c *Counts) Count(action undo.Action) {
	switch action {
	case undo.Put:
		c.Put++
	case undo.Delete:
		c.Deleted++
	default:
		c.Left++
	}
}

// A Skip is a key that a repair could not restore.
type Skip struct {
	Keyspace string      `json:"keyspace"`
	Key      string      `json:"key"` // escaped if it is not printable
	Reason   undo.Reason `json:"reason"`
}

// MaxSkips is the most keys that [Skips] lists.
const MaxSkips = 10_000

// Skips is the field skipped_keys in the JSON of every repair.
type Skips []Skip

// Add appends a key, unless the list is full.
func (s *Skips) Add(keyspace, key string, why undo.Reason) {
	if len(*s) < MaxSkips {
		*s = append(*s, Skip{keyspace, display.Printable(key), why})
	}
}
