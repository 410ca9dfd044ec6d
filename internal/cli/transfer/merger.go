package transfer

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup"
	"github.com/meshkv/meshkv/internal/format/display"
)

// A merger compares a keyspace with an export or a backup, and writes the differences
// in batches.
type merger struct {
	*target
	file        *section
	backup      *backup.Part // the source if file is nil
	exact       bool         // also delete keys that are not in the source
	onlyMissing bool         // only add keys that do not exist yet
	override    bool         // write even if the keyspace is frozen or over its limits
	dryRun      bool         // only count the changes
	Counts

	retryTimeout time.Duration // how long to retry a batch while the node is overloaded; 0 means forever
	batch        []client.Change
	flags        map[string]uint64 // the nonzero flags of the keys in batch
	bytes        int               // estimated size of batch
	applied      int               // changes written so far
}

// result returns the counts after run.
func (m *merger) result() Result {
	return Result{Name: m.ks.Name(), Counts: m.Counts, DryRun: m.dryRun}
}

// run compares all keys in byte order, and writes the differences.
func (m *merger) run(ctx context.Context, t *Client) error {
	defer t.progress("")
	seen := 0
	m.retryTimeout, m.flags = t.Dialer.Timeout, make(map[string]uint64)
	have, want, total := m.sides(ctx)
	for both, err := range mergeByKey(have, want, func(k *keyState) string { return k.key }) {
		if err != nil {
			return err
		}
		if seen++; seen%progressInterval == 0 {
			t.progress(fmt.Sprintf("%s keys compared, %s in the file: %s put, %s deleted",
				display.Thousands(seen), display.Thousands(total), display.Thousands(m.Put), display.Thousands(m.Deleted)))
		}
		var have, want keyState
		if both[0] != nil {
			have = *both[0]
		}
		if both[1] != nil {
			want = *both[1]
		}
		if err := m.mergeKey(ctx, have, want); err != nil {
			return err
		}
	}
	return m.flush(ctx)
}

// sides returns the two sides of the comparison: the keys in the keyspace (have) and
// the keys in the export or backup (want). The result total is the number of keys in
// want.
func (m *merger) sides(ctx context.Context) (have, want iter.Seq2[keyState, error], total int) {
	switch {
	case m.backup == nil:
		return m.keys(ctx, 0), m.storable(m.file.keys()), m.file.trailer.Keys
	case m.strong != nil:
		have = m.keys(ctx, 0)
	default: // unlike currentKeys, Contents covers logs and bounded counters
		have = groupByKey(client.Contents(ctx, m.ks))
	}
	return have, groupByKey(m.backup.Changes()), m.backup.Count.Keys
}

// mergeKey counts and queues the changes that turn a key's state in the keyspace (have)
// into its state in the source (want). A side that lacks the key is passed as the zero
// value.
func (m *merger) mergeKey(ctx context.Context, have, want keyState) error {
	now := time.Now()
	have, want = have.withoutExpired(now), want.withoutExpired(now)
	switch {
	case len(want.changes) == 0 && !m.exact:
		return nil
	case m.onlyMissing && have.key != "" && (len(have.changes) > 0 || have.unexportable != ""):
		m.Left++
		return nil
	}
	changes := have.changesTo(want, now)
	switch {
	case len(changes) > 0 && len(want.changes) == 0:
		m.Deleted++
	case len(changes) > 0:
		m.Put++
	case have.unexportable != "":
		m.Left++
	case len(want.changes) > 0:
		m.Equal++
	}
	if len(changes) > 0 && len(want.changes) > 0 && want.changes[0].flags != 0 {
		m.flags[want.key] = want.changes[0].flags
	}
	return m.add(ctx, changes)
}

// Flush a batch when it reaches half of the node's limits for one update. The other half
// is a safety margin: the last key added can be large, and overwriting a key may also have
// to replace its concurrently written values.
const (
	batchChanges = client.MaxUpdateChanges / 2
	batchBytes   = client.MaxUpdateBytes / 2
)

// add queues the changes of one key, and flushes the batch if it is full.
func (m *merger) add(ctx context.Context, changes []client.Change) error {
	if m.dryRun {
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
func (m *merger) flush(ctx context.Context) error {
	for len(m.batch) > 0 {
		n, bytes := 0, 0
		for n < min(len(m.batch), 2*batchChanges) {
			if bytes += changeSize(&m.batch[n]); bytes > client.MaxUpdateBytes && n > 0 {
				break
			}
			n++
		}
		if err := retryOverloaded(ctx, m.retryTimeout, func() error { return m.apply(ctx, m.batch[:n]) }); err != nil {
			return err
		}
		m.batch, m.applied = m.batch[n:], m.applied+n
	}
	m.bytes = 0
	clear(m.flags)
	return nil
}

// apply writes changes atomically, as an update or as a transaction.
func (m *merger) apply(ctx context.Context, changes []client.Change) error {
	if m.strong == nil {
		_, err := m.ks.Update(ctx, changes, &client.UpdateOptions{Override: m.override})
		return err
	}
	if len(m.flags) > 0 || slices.ContainsFunc(changes, func(c client.Change) bool { return !c.Expires.IsZero() || c.N != 0 || c.Bound != 0 }) {
		return m.applyProgram(ctx, changes)
	}
	var txn client.Txn
	for _, c := range changes { // only puts and deletes; see importRules.check
		if c.Verb == client.VerbDelete {
			txn.Then = append(txn.Then, client.TxnOp{Delete: &client.TxnDelete{Key: c.Key}})
		} else {
			txn.Then = append(txn.Then, client.TxnOp{Put: &client.TxnPut{Key: c.Key, Value: c.Value}})
		}
	}
	_, err := m.strong.Txn(ctx, &txn)
	return err
}
