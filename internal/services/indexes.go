package services

import (
	"bytes"
	"context"
	"encoding/json"
	"hash/crc32"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/model/knowledge"
)

// This file assigns the indexes of instances. Unlike those of topics, they are replicated, so
// all nodes agree on which instance is the oldest. Clients pick the seed of a cluster by that.

const (
	// maxSeenIndex caps what a clock or a peer contributes to an index, which thus stays below 2^53.
	maxSeenIndex = 1 << 52
	// indexSyncTimeout is how long new instances wait for the replica's initial sync.
	indexSyncTimeout = 2 * time.Second
)

// indexes are the fields of a record that client.ServiceInstance reports as CreateIndex,
// ModifyIndex and HealthIndex: Created <= Modified <= Changed. A node's own record has none.
type indexes struct {
	Created  uint64 `json:"created,omitempty"`
	Modified uint64 `json:"modified,omitempty"`
	Changed  uint64 `json:"changed,omitempty"`
}

// legacyIndexes returns the indexes of an encoded record that version 0.4 or earlier wrote. The
// instance counts as older than all that have indexes of their own, also after its node's upgrade.
func legacyIndexes(value []byte) indexes {
	sum := 1 + uint64(crc32.ChecksumIEEE(value))
	return indexes{Created: 1, Modified: sum, Changed: sum}
}

// clockIndex returns the time in units of 100 µs since 1970, which stays below 10^14 until the
// year 2286. Lua prints larger numbers with an exponent, so its clients could not send them back.
func clockIndex() uint64 { return uint64(min(max(time.Now().UnixMicro()/100, 0), maxSeenIndex)) }

// An indexClock is a hybrid logical clock for indexes. It is safe for concurrent use.
type indexClock struct {
	mu   sync.Mutex
	last uint64 // the highest index that the node has seen or assigned
}

func (c *indexClock) observe(x indexes) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last = max(c.last, min(x.Changed, maxSeenIndex))
}

// observeValue is like observe for an encoded record.
func (c *indexClock) observeValue(value []byte) {
	var x indexes
	if json.Unmarshal(value, &x) == nil {
		c.observe(x)
	}
}

func (c *indexClock) next() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last = max(c.last+1, clockIndex())
	return c.last
}

// lacksIndexes reports whether e is an instance that must not be published yet.
func (e *entry) lacksIndexes() bool { return e.Service.ID != "" && e.last == nil }

// awaitsIndexes reports whether an instance is unpublished for lack of indexes.
func (r *registry) awaitsIndexes() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, e := range r.entries {
		if e.lacksIndexes() {
			return true
		}
	}
	return false
}

// encode updates e.value, and advances the indexes that cover what has changed. A new instance
// keeps those of the record under its key, which an earlier run wrote. The caller holds r.mu.
func (r *registry) encode(e *entry) {
	rec := r.recordOf(e, false)
	if e.lacksIndexes() {
		value, _ := r.published(e.key) // without a replica there is no record
		e.last = decodeRecord(e.key, value)
	}
	switch {
	case e.Service.ID == "":
	case e.last != nil:
		rec.indexes = r.clock.advance(e.last, rec)
		e.last = rec
	case r.learnIndexes():
		index := r.clock.next()
		rec.indexes, e.last = indexes{index, index, index}, rec
	}
	e.value, _ = json.Marshal(rec) // a record always marshals
}

// advance returns the indexes of the record next, which replaces old.
func (c *indexClock) advance(old, next *record) indexes {
	x := old.indexes
	c.observe(x)
	// Compare the encodings, because old may have been decoded. A Service always marshals.
	before, _ := json.Marshal(old.Service)
	if after, _ := json.Marshal(next.Service); !bytes.Equal(before, after) {
		x.Modified = c.next()
		x.Changed = x.Modified
	} else if !slices.Equal(old.Checks, next.Checks) {
		x.Changed = c.next()
	}
	return x
}

// learnIndexes reports whether the clock knows the indexes of the existing instances, or has
// waited long enough for them. Otherwise a node whose time is behind would make its first
// instance seem the oldest. The caller holds r.mu.
func (r *registry) learnIndexes() bool {
	switch {
	case r.replica == nil || !r.running:
		return false
	case r.learned: // Catalog.watch keeps the clock current
		return true
	case r.learnBy.IsZero():
		r.learnBy = time.Now().Add(indexSyncTimeout)
	}
	if r.replica.State() == knowledge.NotSynced && time.Now().Before(r.learnBy) {
		return false
	}
	for e, err := range r.replica.List(context.Background(), "", nil) {
		if err != nil {
			return false // the replica was closed or replaced
		}
		r.clock.observeValue(e.Value)
	}
	r.learned = true
	return true
}
