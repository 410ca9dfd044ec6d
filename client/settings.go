package client

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"time"
)

// A KeyspaceOperator provides administrative operations on eventual keyspaces. Both an
// embedded node and a remote [Client] implement it.
type KeyspaceOperator interface {
	// Settings returns the keyspace's settings as the serving node knows them.
	Settings(ctx context.Context, keyspace string) (KeyspaceSettings, error)
	// ChangeSettings applies change and returns the resulting settings. They take
	// effect immediately on the serving node, and on each other node when it learns of
	// them, which a partition delays. ChangeSettings creates an eventual keyspace if
	// none exists. It returns ErrNeedsEventual for a strong keyspace.
	ChangeSettings(ctx context.Context, keyspace string, change SettingsChange) (KeyspaceSettings, error)
	// History returns the recent changes to a key of an eventual keyspace, newest
	// first. o may be nil.
	History(ctx context.Context, keyspace, key string, o *HistoryOptions) (History, error)
}

// KeyspaceSettings limit the writes to an eventual keyspace. Zero values mean no limit.
//
// Each node enforces the settings on the writes that it serves. It never rejects writes
// replicated from other nodes, because replicas would then not converge. A limit can
// therefore be exceeded while a node has not learned of it, or when several nodes write
// concurrently. Writes that grow the keyspace are then rejected until it is below the
// limit again.
type KeyspaceSettings struct {
	// Frozen rejects puts and deletes with ErrFrozen, except for an Update with
	// Override. Replication, reads, watches and expiry continue.
	Frozen bool `json:"frozen"`
	// MaxValue is the maximum size of a value in bytes. A larger Put fails with
	// ErrTooLarge. The node's own limit of 64 KiB still applies.
	MaxValue int64 `json:"max_value,omitempty"`
	// MaxKeys is the maximum number of stored keys, including those that reads do not
	// return. A Put that would exceed it fails with ErrFull.
	MaxKeys int64 `json:"max_keys,omitempty"`
	// MaxBytes is the maximum total size of keys and values. A Put that would grow the
	// keyspace beyond it fails with ErrFull.
	MaxBytes int64 `json:"max_bytes,omitempty"`
	// Rate is the maximum number of puts per second on each node, averaged over one
	// second. Further puts fail with ErrOverloaded.
	Rate int64 `json:"rate,omitempty"`
	// SettleAfterMs is how many milliseconds a key keeps its siblings: values that were
	// written concurrently with the visible value, and lost to it. After that time, the
	// node that wrote the visible value removes them, even if no client has read them.
	SettleAfterMs int64 `json:"settle_after_ms,omitempty"`
	// Schema is a JSON Schema (draft 4 to 2020-12) for the values. A Put fails with
	// ErrBadRequest if its value is not JSON or does not conform.
	Schema string `json:"schema,omitempty"`
	// Order is the order in which writes become visible on a node. By default they
	// become visible as they arrive.
	Order Order `json:"order,omitempty"`
	// History is how long replaced and deleted values are kept on disk, as a Go duration such as
	// "48h". Empty means DefaultHistory. "0" turns the history off and erases it.
	History string `json:"history,omitempty" msgpack:",omitempty"`
}

// DefaultHistory is the default of [KeyspaceSettings.History].
const DefaultHistory = 24 * time.Hour

// HistoryRetention returns s.History as a duration.
func (s KeyspaceSettings) HistoryRetention() time.Duration {
	if s.History == "" {
		return DefaultHistory
	}
	d, _ := time.ParseDuration(s.History) // an invalid setting keeps nothing
	return d
}

// An Order determines when a replicated write becomes visible.
type Order string

// OrderCausal hides a write until everything its writer had seen in the keyspace is
// visible.
const OrderCausal Order = "causal"

// Limits of the settings.
const (
	MaxSchema = 48 << 10 // maximum size of a schema in bytes
	maxRate   = 1 << 30
	maxSettle = 365 * 24 * 3600 * 1000 // one year in milliseconds
)

// A SettingsChange is a partial update of [KeyspaceSettings]. A nil field leaves the
// setting unchanged, and a pointer to the zero value removes it.
//
// Concurrent changes are merged. If both change the same setting, the later one wins,
// except that a freeze wins over a concurrent unfreeze.
type SettingsChange struct {
	Frozen        *bool   `json:"frozen,omitempty"`
	MaxValue      *int64  `json:"max_value,omitempty"`
	MaxKeys       *int64  `json:"max_keys,omitempty"`
	MaxBytes      *int64  `json:"max_bytes,omitempty"`
	Rate          *int64  `json:"rate,omitempty"`
	SettleAfterMs *int64  `json:"settle_after_ms,omitempty"`
	Schema        *string `json:"schema,omitempty"`
	Order         *Order  `json:"order,omitempty"`
	History       *string `json:"history,omitempty"`
}

// Empty reports whether all fields of c are nil.
func (c SettingsChange) Empty() bool { return c == SettingsChange{} }

// Check reports values that are out of range. It does not parse the schema.
func (c SettingsChange) Check() error {
	for _, n := range []struct {
		name  string
		value *int64
		most  int64
	}{
		{"max_value", c.MaxValue, 1 << 20}, {"max_keys", c.MaxKeys, 1 << 40}, {"max_bytes", c.MaxBytes, 1 << 50}, {"rate", c.Rate, maxRate},
		{"settle_after_ms", c.SettleAfterMs, maxSettle},
	} {
		if n.value != nil && (*n.value < 0 || *n.value > n.most) {
			return fmt.Errorf("%w: keyspace setting %s must be from 0 (no limit) to %d, got %d", ErrBadRequest, n.name, n.most, *n.value)
		}
	}
	if c.Schema != nil && len(*c.Schema) > MaxSchema {
		return fmt.Errorf("%w: a schema must be at most %d bytes, got %d", ErrTooLarge, MaxSchema, len(*c.Schema))
	}
	if c.Order != nil && *c.Order != "" && *c.Order != OrderCausal {
		return fmt.Errorf("%w: the keyspace setting \"order\" must be %q or empty", ErrBadRequest, OrderCausal)
	}
	if c.History != nil && *c.History != "" {
		if d, err := time.ParseDuration(*c.History); err != nil || d != 0 && d < time.Second || len(*c.History) > 32 {
			return fmt.Errorf("%w: the keyspace setting \"history\" must be a duration of at least 1s, such as 48h, or 0", ErrBadRequest)
		}
	}
	return nil
}

// UnmarshalJSON decodes a change. The schema may be inline JSON or a string that
// contains JSON. Null removes a setting, as the zero value does. Unknown fields are an
// error, so that no requested change is silently ignored.
func (c *SettingsChange) UnmarshalJSON(b []byte) error {
	type plain SettingsChange
	body := struct {
		*plain
		Schema json.RawMessage `json:"schema"`
	}{plain: (*plain)(c)}
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	if err := d.Decode(&body); err != nil {
		return err
	}
	var named map[string]json.RawMessage
	if err := json.Unmarshal(b, &named); err != nil {
		return err
	}
	for name, value := range named {
		if string(value) == "null" {
			f := reflect.ValueOf(c).Elem().FieldByNameFunc(func(field string) bool {
				return strings.EqualFold(field, strings.ReplaceAll(name, "_", ""))
			})
			f.Set(reflect.New(f.Type().Elem()))
		}
	}
	text := string(body.Schema)
	switch {
	case body.Schema == nil, text == "null":
		return nil
	case text[0] == '"':
		if err := json.Unmarshal(body.Schema, &text); err != nil {
			return err
		}
	}
	c.Schema = &text
	return nil
}

// HistoryOptions configure a History call. A nil pointer and zero fields select the
// defaults.
type HistoryOptions struct {
	// Limit is the maximum number of events. Default 100, at most MaxHistory.
	Limit int
	// Local prevents the serving node from forwarding the call if it has no replica of
	// the keyspace.
	Local bool
}

// MaxHistory is the maximum number of events in a History.
const MaxHistory = 1000

// HistoryType says what an event of a History reports.
type HistoryType string

// The types of events.
const (
	HistoryPut           HistoryType = "put"            // Version was written; Shown says whether it became visible
	HistoryReappeared    HistoryType = "reappeared"     // Version is visible again: the value that hid it is gone, or Version is ephemeral and its node has recovered
	HistoryDelete        HistoryType = "delete"         // the versions in Removes were removed, and the key is no longer visible
	HistoryRemoved       HistoryType = "removed"        // the versions in Removes were removed; none of them was visible
	HistoryExpired       HistoryType = "expired"        // the visible value's TTL expired
	HistoryExpiryChanged HistoryType = "expiry-changed" // Version set or removed the key's expiry
	HistoryOwnerFailed   HistoryType = "owner-failed"   // the visible value was ephemeral, and its node failed or left
)

// A HistoryEvent is one change to a key, as observed by one node.
type HistoryEvent struct {
	Type HistoryType
	// Version identifies the value that was written or expired. For a removal, it
	// identifies the write that removed the values, or is zero if the node does not
	// know that write. The node does not know it if the removal is too old, or if the
	// node learned of it through anti-entropy, which reports only the removed values.
	Version  Version
	Origin   string    // the node that wrote Version; empty if unknown
	Modified time.Time // time of the write on that node's clock; zero if unknown
	// Arrived is when the change took effect on this node, by its own clock. It is zero
	// if the node no longer remembers.
	Arrived time.Time
	Removes []Version // the versions that this change removed, at most 64
	Shown   bool      // whether Version became the key's visible value
	Bytes   int       // size of the value
	Value   []byte    // the value of a put; nil if the reply would be too large; must not be modified
}

// Lag returns the event's replication delay, or 0 if it is unknown. It compares the
// clocks of two nodes, so clock skew can make it negative.
func (e HistoryEvent) Lag() time.Duration {
	if e.Modified.IsZero() || e.Arrived.IsZero() {
		return 0
	}
	return e.Arrived.Sub(e.Modified)
}

// A History lists the recent changes to a key that one node remembers.
type History struct {
	Keyspace string
	Key      string
	Node     string // the node that recorded the history
	// Since is the time from which the node has a complete record of the key's visible
	// changes. Events from before that time cover only the values that still exist.
	Since time.Time
	// OpsSince is the time from which the node still has the writes that its peers
	// sent. The node needs those writes to report which node removed a value. OpsSince
	// is zero if the node has none.
	OpsSince time.Time
	Events   []HistoryEvent // newest first
	More     bool           // Limit cut off older events
}
