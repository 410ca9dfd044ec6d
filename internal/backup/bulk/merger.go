package bulk

import (
	"context"
	"fmt"
	"iter"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/managed"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// A Merger compares a keyspace with an export or a backup, and writes the differences
// in batches. It leaves alone the records that package managed protects, and lists them.
type Merger struct {
	*Target
	Exact       bool // also delete keys that are not in the source
	OnlyMissing bool // only add keys that do not exist yet
	Override    bool // write even if the keyspace is frozen or over its limits
	DryRun      bool // only count the changes
	Quiet       bool // do not list the protected records

	// Skip, if not nil, is called for each key with the changes that would turn have into want.
	// If it returns true, the key is left alone.
	Skip func(have, want KeyState, changes []client.Change) bool

	// Run sets these fields, even if it fails.
	Counts
	Applied int // changes written
	Expired int // values of the source that had expired

	skips *SkipList
	batch []client.Change
	flags map[string]uint64 // the nonzero flags of the keys in batch
	bytes int               // estimated size of batch
}

// Counts are the numbers of keys that a [Merger] has put, deleted or left
// alone.
type Counts struct {
	Put     int `json:"put"`
	Deleted int `json:"deleted"`
	Equal   int `json:"equal"`
	Left    int `json:"left"` // keys left unchanged because they are protected, or exports cannot represent them
}

// Run compares the keys in the keyspace (have) with the keys in the source (want), and
// writes the differences. Both must be in byte order. total is the number of keys in want.
func (m *Merger) Run(ctx context.Context, have, want iter.Seq2[KeyState, error], total int) error {
	defer m.Conn.ShowProgress("")
	seen := 0
	m.flags, m.skips = make(map[string]uint64), m.SkipList(m.DryRun)
	defer m.skips.Close()
	err := Compare(have, want, func(have, want KeyState, now time.Time) error {
		if seen++; seen%ProgressInterval == 0 {
			m.Conn.ShowProgress(fmt.Sprintf("%s keys compared, %s in the source: %s put, %s deleted",
				display.Thousands(seen), display.Thousands(total), display.Thousands(m.Put), display.Thousands(m.Deleted)))
		}
		return m.mergeKey(ctx, have, want, now)
	})
	if err != nil {
		return err
	}
	return m.flush(ctx)
}

// Compare calls fn with both states of each key that is in have or want, until fn returns
// an error. The states omit what has expired by now. A side that lacks the key is passed
// as the zero value.
func Compare(have, want iter.Seq2[KeyState, error], fn func(have, want KeyState, now time.Time) error) error {
	for both, err := range Join(have, want, func(k *KeyState) string { return k.Key }) {
		if err != nil {
			return err
		}
		var states [2]KeyState
		now := time.Now()
		for i, k := range both {
			if k != nil {
				states[i] = k.withoutExpired(now)
			}
		}
		if err := fn(states[0], states[1], now); err != nil {
			return err
		}
	}
	return nil
}

// mergeKey counts and queues the changes that turn a key's state in the keyspace (have)
// into its state in the source (want).
func (m *Merger) mergeKey(ctx context.Context, have, want KeyState, now time.Time) error {
	m.Expired += want.expired
	switch {
	case len(want.Changes) == 0 && !m.Exact:
		return nil
	case m.OnlyMissing && have.Key != "" && (len(have.Changes) > 0 || have.Unexportable != ""):
		m.Left++
		return nil
	}
	changes, obstacle := have.ChangesTo(want, now), m.Obstacle(have, want)
	switch {
	case m.Skip != nil && m.Skip(have, want, changes):
		m.Left++
		return nil
	case len(changes) > 0 && obstacle != "":
		m.Left++
		if !m.Quiet {
			m.skips.Add(have.Key, obstacle)
		}
		return nil
	case len(changes) > 0 && len(want.Changes) == 0:
		m.Deleted++
	case len(changes) > 0:
		m.Put++
	case have.Unexportable != "":
		m.Left++
	case len(want.Changes) > 0:
		m.Equal++
	}
	if len(changes) > 0 && len(want.Changes) > 0 && want.Changes[0].Flags != 0 {
		m.flags[want.Key] = want.Changes[0].Flags
	}
	return m.add(ctx, changes)
}

// Obstacle says why a file must not replace the current key have with want, or returns "".
func (t *Target) Obstacle(have, want KeyState) undo.Reason {
	if len(have.Changes) == 0 && have.Unexportable == "" {
		return ""
	}
	kind := have.Owner
	switch {
	case t.Strong == nil:
		kind = managed.ClassifyEventual(have.Key)
	case kind == managed.Plain && want.Owner == managed.SetNX && len(have.Changes) > 0 && !have.Changes[0].Expires.IsZero():
		kind = managed.SetNX // a renewal with SET clears the LockIndex
	}
	return kind.Obstacle(managed.Repair{Source: managed.File}, managed.ActionOf(true, len(want.Changes) > 0))
}

// Flush a batch when it reaches half of the node's limits for one update. The other half
// is a safety margin: the last key added can be large, and overwriting a key may also have
// to replace its concurrently written values.
const (
	batchChanges = client.MaxUpdateChanges / 2
	batchBytes   = client.MaxUpdateBytes / 2
)

// add queues the changes of one key, and flushes the batch if it is full.
func (m *Merger) add(ctx context.Context, changes []client.Change) error {
	if m.DryRun {
		return nil
	}
	m.batch = append(m.batch, changes...)
	for i := range changes {
		m.bytes += changeSize(&changes[i])
	}
	if len(m.batch) < batchChanges && m.bytes < batchBytes {
		return nil
	}
	return m.flush(ctx)
}

// changeSize estimates how many bytes c adds to an update.
func changeSize(c *client.Change) int {
	n := 32 + len(c.Key) + len(c.Value)
	for _, f := range c.Path {
		n += 1 + len(f)
	}
	return n
}

// flush writes the batch as one update. If the batch exceeds the limits of an update,
// because its last key is a large set or map, flush splits it into several updates.
func (m *Merger) flush(ctx context.Context) error {
	for len(m.batch) > 0 {
		n, bytes := 0, 0
		for n < min(len(m.batch), 2*batchChanges) {
			if bytes += changeSize(&m.batch[n]); bytes > client.MaxUpdateBytes && n > 0 {
				break
			}
			n++
		}
		if err := retryOverloaded(ctx, m.Conn.RetryTimeout, func() error { return m.apply(ctx, m.batch[:n], m.flags, m.Override) }); err != nil {
			return err
		}
		m.batch, m.Applied = m.batch[n:], m.Applied+n
	}
	m.bytes = 0
	clear(m.flags)
	return nil
}
