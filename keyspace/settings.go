package keyspace

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/features"
	"github.com/meshkv/meshkv/keyspace/cells"
)

// rules holds a keyspace's settings together with the compiled schema. They are
// enforced only for local writes. Remote writes are always accepted, and violations
// among them are counted.
type rules struct {
	client.KeyspaceSettings
	schema    *Schema
	schemaErr error // set if the schema failed to compile; values are then not validated
}

// A refusal is a reason for rejecting a local write.
type refusal uint8

const (
	refusedFrozen refusal = iota
	refusedTooLarge
	refusedInvalid
	refusedKeys
	refusedBytes
	refusedRate
	refusals
)

// String returns the reason's metric label.
func (r refusal) String() string {
	return [...]string{"frozen", "too_large", "invalid", "max_keys", "max_bytes", "rate"}[r]
}

// violationCounts counts violations of a keyspace's settings.
type violationCounts struct {
	refused [refusals]atomic.Uint64 // rejected local writes, by reason
	invalid atomic.Uint64           // remote values that violate the settings
}

// SetSettings applies new settings, including to writes that are already in progress
// but not applied yet.
//
// It returns an error if this node cannot compile the schema. The other settings then
// still apply, but values are not validated.
func (k *Keyspace) SetSettings(now time.Time, s client.KeyspaceSettings) error {
	old := k.rules.Load()
	r := &rules{KeyspaceSettings: s}
	switch {
	case s.Schema == "":
	case !features.Schema: // checkValue rejects every value
	case old != nil && old.Schema == s.Schema:
		r.schema, r.schemaErr = old.schema, old.schemaErr
	default:
		r.schema, r.schemaErr = ReadSchema(s.Schema)
	}
	k.mu.Lock()
	k.rate.set(s.Rate, now.UnixMilli())
	k.rules.Store(r)
	k.mu.Unlock()
	k.setCausal(now, s.Order == client.OrderCausal)
	return r.schemaErr
}

// Settings returns the settings most recently passed to SetSettings.
func (k *Keyspace) Settings() client.KeyspaceSettings {
	if r := k.rules.Load(); r != nil {
		return r.KeyspaceSettings
	}
	return client.KeyspaceSettings{}
}

// SchemaError returns the error that prevents the schema from being enforced, or nil.
func (k *Keyspace) SchemaError() error {
	if r := k.rules.Load(); r != nil {
		return r.schemaErr
	}
	return nil
}

// Refused returns the number of rejected local writes by reason. It includes reasons
// with a count of zero.
func (k *Keyspace) Refused() map[string]uint64 {
	out := make(map[string]uint64)
	for r := range refusals {
		out[r.String()] = k.violations.refused[r].Load()
	}
	return out
}

func (k *Keyspace) refuse(why refusal, err error) error {
	k.violations.refused[why].Add(1)
	return &refusedError{err}
}

// A refusedError wraps the error for a write that the keyspace's settings reject. The
// error is already in the form that clients expect, so failedWrite returns it
// unchanged.
type refusedError struct{ error }

func (e *refusedError) Unwrap() error { return e.error }

// BySettings marks the error as caused by the keyspace's settings. Callers use it to
// distinguish the error from transient errors that wrap the same sentinel and are worth
// retrying.
func (*refusedError) BySettings() {}

// failedWrite converts the error of a change that was not applied to its client-facing
// form.
func failedWrite(err error) error {
	if refused, ok := errors.AsType[*refusedError](err); ok {
		return refused
	}
	return editError(err)
}

// checkValue validates a register value against the size limit and the schema. It takes
// no lock.
func (k *Keyspace) checkValue(value []byte) error {
	if err := k.checkSize(value); err != nil {
		return err
	}
	r := k.rules.Load()
	if r != nil && r.Schema != "" && !features.Schema {
		return k.refuse(refusedInvalid, errNoSchemaSupport("keyspace "+k.name+" has a schema"))
	}
	if r != nil && r.schema != nil {
		if err := r.schema.Check(value); err != nil {
			return k.refuse(refusedInvalid, fmt.Errorf("%w; see the schema with 'meshkv keyspace info %s -o json'", err, k.name))
		}
	}
	return nil
}

// errNoSchemaSupport returns the error of a request that needs JSON Schema in a build without it.
func errNoSchemaSupport(need string) error {
	return fmt.Errorf("%w: %s, but %w; send the request to a node that has it", client.ErrBadRequest, need, features.Missing("JSON Schema", "meshkv_noschema"))
}

// checkSize validates only a value's size. Map fields and log entries use it directly,
// because the schema does not apply to them.
func (k *Keyspace) checkSize(value []byte) error {
	r := k.rules.Load()
	if r == nil {
		return nil
	}
	if r.MaxValue > 0 && int64(len(value)) > r.MaxValue {
		return k.refuse(refusedTooLarge, fmt.Errorf("%w: keyspace %s allows values of at most %d bytes, got %d; raise the limit with 'meshkv keyspace set %s --max-value'",
			client.ErrTooLarge, k.name, r.MaxValue, len(value), k.name))
	}
	return nil
}

// growth is what a local write adds to the usage that the keyspace's limits apply to.
// It is zero for a write that only removes.
//
// Hidden cells, such as expired ones, do not count. Users can neither see nor list
// them, and those of a failed node stay until that node is removed from the cluster.
type growth struct {
	keys  int64 // keys that had no visible cell before
	bytes int64 // change in the size of keys, paths and values; may be negative
	puts  int64 // puts to charge to the rate limiter
}

// growthOf returns the growth that a Put would cause. The caller must hold k.mu.
func (k *Keyspace) growthOf(key string, value []byte) growth {
	if k.rules.Load() == nil {
		return growth{}
	}
	g := growth{bytes: int64(len(key) + len(value)), puts: 1}
	if !k.keyTakesQuota(key) {
		g.keys = 1
	}
	for _, c := range k.index.ByPath(nil, key, "") {
		g.bytes -= k.quotaBytes(c)
	}
	return g
}

// keyTakesQuota reports whether key has a visible cell. Called with k.mu held.
func (k *Keyspace) keyTakesQuota(key string) bool {
	return !k.hiddenKeys.Has(key) && k.index.Top(key) != nil
}

// quotaBytes returns how much of the byte quota c takes. Called with k.mu held.
func (k *Keyspace) quotaBytes(c *crdt.Cell) int64 {
	if !k.lifetimes.visible(c) {
		return 0
	}
	return cells.Bytes(c)
}

// growthOfBatch returns the growth that committing d would cause. The caller must hold
// k.mu.
func (k *Keyspace) growthOfBatch(d *crdt.Draft) (g growth) {
	if k.rules.Load() == nil {
		return growth{}
	}
	fresh, overheadBefore := make(map[string]struct{}), make(map[string]int64)
	noteOverhead := func(c *crdt.Cell) {
		if bytes, ok := k.index.Overhead(c.Key); ok || crdt.IsBookkeeping(c) {
			overheadBefore[c.Key] = bytes
		}
	}
	for c := range d.Added() {
		if c.Kind != crdt.KindExpiry { // an expiry cell is always hidden
			g.bytes += cells.Bytes(c)
		}
		if g.puts++; !k.keyTakesQuota(c.Key) {
			fresh[c.Key] = struct{}{}
		}
		noteOverhead(c)
	}
	for c := range d.Removed() {
		g.bytes -= k.quotaBytes(c)
		noteOverhead(c)
	}
	for key, before := range overheadBefore {
		after, _ := d.RepairOverhead(key)
		g.bytes += before - after
	}
	g.keys = int64(len(fresh))
	return g
}

// usedKeys and usedBytes return the usage that the limits apply to. The caller must hold k.mu.
func (k *Keyspace) usedKeys() int64  { return int64(k.index.Keys() - k.hiddenKeys.Len()) }
func (k *Keyspace) usedBytes() int64 { return k.index.Bytes() - k.lifetimes.hiddenBytes }

// checkLimits rejects a local write if the keyspace is frozen, or if its growth g would
// exceed a limit. Otherwise it charges the write to the rate limiter. The caller must
// hold k.mu.
func (k *Keyspace) checkLimits(now time.Time, g growth) error {
	r := k.rules.Load()
	if r == nil {
		return nil
	}
	if r.Frozen {
		return k.refuse(refusedFrozen, fmt.Errorf("%w: keyspace %s rejects writes; unfreeze it with 'meshkv keyspace thaw %s'", client.ErrFrozen, k.name, k.name))
	}
	if keys := k.usedKeys(); r.MaxKeys > 0 && g.keys > 0 && keys+g.keys > r.MaxKeys {
		return k.refuse(refusedKeys, fmt.Errorf("%w: keyspace %s has %d keys and its limit is %d; delete keys, or raise the limit with 'meshkv keyspace set %s --max-keys'",
			client.ErrFull, k.name, keys, r.MaxKeys, k.name))
	}
	if bytes := k.usedBytes(); r.MaxBytes > 0 && g.bytes > 0 && bytes+g.bytes > r.MaxBytes {
		return k.refuse(refusedBytes, fmt.Errorf("%w: keyspace %s has %d bytes and its limit is %d; delete data, or raise the limit with 'meshkv keyspace set %s --max-bytes'",
			client.ErrFull, k.name, bytes, r.MaxBytes, k.name))
	}
	if g.puts > 0 {
		if wait, ok := k.rate.take(g.puts, now.UnixMilli()); !ok {
			return k.refuse(refusedRate, fmt.Errorf("%w: keyspace %s allows %d puts a second on each node; retry in %s, or raise the limit with 'meshkv keyspace set %s --rate'",
				client.ErrOverloaded, k.name, r.Rate, wait.Round(time.Millisecond), k.name))
		}
	}
	return nil
}

// frozen reports whether the keyspace is frozen. A frozen keyspace rejects writes, and
// does not clean up the values that lost to concurrent puts.
func (k *Keyspace) frozen() bool {
	r := k.rules.Load()
	return r != nil && r.Frozen
}

// cellsToValidate returns the cells in added that must be checked against the
// keyspace's settings: the plain values that other nodes wrote. It returns nothing if
// the settings do not restrict values. The caller must hold k.mu.
func (k *Keyspace) cellsToValidate(added []*crdt.Cell) (cells []*crdt.Cell) {
	r := k.rules.Load()
	if r == nil || r.MaxValue == 0 && r.schema == nil {
		return nil
	}
	own := k.rep.Replica().Inc()
	for _, c := range added {
		if c.Dot.Inc != own && c.Kind == crdt.KindRegister {
			cells = append(cells, c)
		}
	}
	return cells
}

// countInvalid counts the values from other nodes that violate the keyspace's settings.
// It runs without k.mu, because validating a large value is slow. It does block the
// link that delivered the values, and so applies backpressure to their writers.
func (k *Keyspace) countInvalid(cells []*crdt.Cell) {
	r := k.rules.Load()
	for _, c := range cells {
		if r.MaxValue > 0 && int64(len(c.Value)) > r.MaxValue || r.schema != nil && r.schema.Check(c.Value) != nil {
			k.violations.invalid.Add(1)
		}
	}
}
