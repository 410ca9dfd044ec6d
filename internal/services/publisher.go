package services

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// A publisher is the part of a registry that makes the node's keys equal to its entries.
// registry.mu protects it.
type publisher struct {
	replica *Replica // nil until the node has a replica
	address string   // of this node
	inc     string   // with which this node started
	running bool     // the node can write to its keyspaces
	// starting is set while the writes that can wait are left to a later repair; see canWait.
	starting bool
	stale    map[string]bool // keys that may differ from the entries

	// unconfirmed is set if a change of health may be missing from the replica's disk.
	// Catalog.saveHeartbeats clears it.
	unconfirmed  bool
	heartbeatDue chan struct{} // wakes Catalog.saveHeartbeats; capacity 1

	clock   *indexClock
	learned bool      // clock has observed the records of replica
	learnBy time.Time // when new instances stop waiting for that; zero until one waits

	written func(key string) // called after each write
	failed  func()           // called when a key becomes stale
}

// entryAt returns the entry that is published under key, or nil. The caller holds r.mu.
func (r *registry) entryAt(key string) *entry {
	parts := strings.SplitN(key, "/", 3)
	if e := r.entries[parts[len(parts)-1]]; e != nil && e.key == key {
		return e
	}
	return nil
}

// wanted returns the value that one of the node's keys should have, or nil if the key
// should not exist. The caller holds r.mu.
func (r *registry) wanted(key string) []byte {
	if e := r.entryAt(key); e != nil {
		return e.value
	}
	if r.needsMetaRecord() && key == r.ownKey() {
		value, _ := json.Marshal(r.metaRecord()) // a record always marshals
		return value
	}
	return nil
}

// published returns the value of key in the replica, or nil. The caller holds r.mu.
func (r *registry) published(key string) ([]byte, error) {
	if r.replica == nil {
		return nil, client.ErrJoining
	}
	e, err := r.replica.Get(context.Background(), key, nil)
	if errors.Is(err, client.ErrNotFound) {
		err = nil
	}
	return e.Value, err
}

// publishEntry publishes the current state of e. The caller holds r.mu.
func (r *registry) publishEntry(e *entry) {
	r.encode(e)
	r.publish(e.key)
}

// A pendingWrite makes one of the node's keys as it should be.
type pendingWrite struct {
	key        string
	have, want []byte // nil if the key does not, or should not, exist
}

func (w pendingWrite) change() client.Change {
	if w.want == nil {
		return client.Change{Verb: client.VerbDelete, Key: w.key}
	}
	return client.Change{Verb: client.VerbPut, Key: w.key, Value: w.want}
}

// publish writes or deletes the keys that are not as they should be, in one op if they fit. If
// that is not possible now, repair tries again later. The caller holds r.mu.
func (r *registry) publish(keys ...string) {
	var writes []pendingWrite
	for _, key := range keys {
		e := r.entryAt(key)
		if e != nil && e.lacksIndexes() {
			r.encode(e)
		}
		have, err := r.published(key)
		w := pendingWrite{key, have, r.wanted(key)}
		switch {
		case err != nil:
			r.postpone(key, err)
		case e != nil && e.lacksIndexes():
			r.postpone(key, client.ErrJoining)
		case bytes.Equal(w.have, w.want):
			delete(r.stale, key)
		case !r.running, r.starting && r.canWait(w):
			r.postpone(key, client.ErrJoining)
		default:
			writes = append(writes, w)
		}
	}
	if len(writes) > 0 {
		r.write(writes)
	}
}

// canWait reports whether the node may postpone w while it starts, in order to publish all its
// instances in one op. That is so unless a peer could meanwhile serve a wrong record.
func (r *registry) canWait(w pendingWrite) bool {
	if w.have == nil {
		return len(failingChecks(w.key, w.want)) == 0
	}
	old := decodeRecord(w.key, w.have)
	switch {
	case old == nil:
		return false
	case w.want == nil:
		return old.Offered // the agent is about to offer it again
	}
	old.Inc = r.inc
	renewed, _ := json.Marshal(old) // a record always marshals
	return bytes.Equal(renewed, w.want)
}

// write applies the writes in one op. If they are too large for that, or fail for another reason,
// it retries each half. The caller holds r.mu.
func (r *registry) write(writes []pendingWrite) {
	err := r.update(writes)
	switch {
	case err == nil:
	case len(writes) == 1:
		r.postpone(writes[0].key, err)
		return
	default:
		r.write(writes[:len(writes)/2])
		r.write(writes[len(writes)/2:])
		return
	}
	for _, w := range writes {
		delete(r.stale, w.key)
		if w.want == nil || !slices.Equal(failingChecks(w.key, w.have), failingChecks(w.key, w.want)) {
			r.unconfirmed = true
			wait.Notify(r.heartbeatDue)
		}
		r.metrics.writes.Inc()
		r.written(w.key)
	}
}

// update passes the writes to the replica.
func (r *registry) update(writes []pendingWrite) error {
	if len(writes) == 1 && writes[0].want == nil { // unlike an update, a delete needs no space on the disk
		_, err := r.replica.Delete(context.Background(), writes[0].key, nil)
		return err
	}
	changes := make([]client.Change, len(writes))
	for i, w := range writes {
		changes[i] = w.change()
	}
	_, err := r.replica.Update(context.Background(), changes, nil)
	return err
}

// postpone leaves key to repair. The caller holds r.mu.
func (r *registry) postpone(key string, reason error) {
	r.log.Debug("failed to publish a service; retrying later", "err", reason)
	r.stale[key] = true
	r.failed()
}

// failingChecks returns the IDs and statuses of the checks that do not pass in an encoded record,
// which may be nil. Maintenance counts as such a check.
func failingChecks(key string, value []byte) (failing []client.CheckResult) {
	if rec := decodeRecord(key, value); rec != nil {
		for _, c := range rec.Checks {
			if c.Status != client.CheckPassing {
				failing = append(failing, client.CheckResult{ID: c.ID, Status: c.Status})
			}
		}
	}
	return failing
}

// verify marks one of the node's keys as stale if it is not as it should be. That happens
// if the key is from an earlier run, or if another node took this one for gone and deleted it.
func (r *registry) verify(key string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if have, err := r.published(key); err != nil || !bytes.Equal(have, r.wanted(key)) {
		r.stale[key] = true
		r.failed()
	}
}

// attach makes the registry publish to replica. The caller must then call verify for each of
// the node's keys in the replica, so that the registry deletes those that it does not want.
func (r *registry) attach(replica *Replica) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.replica != replica {
		r.replica, r.learned, r.learnBy = replica, false, time.Time{}
	}
	var keys []string
	for _, e := range r.entries {
		keys = append(keys, e.key)
	}
	r.publish(keys...)
	if r.needsMetaRecord() { // repair knows when it may replace the record of the previous run
		r.stale[r.ownKey()] = true
		r.failed()
	}
}

// repair publishes the stale keys, and reports whether any remain.
func (r *registry) repair() (remain bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.running = true
	restarting := time.Now().Before(r.graceEnds)
	if !restarting {
		clear(r.deleted)
	}
	var keys []string
	for key := range r.stale {
		if r.replica == nil {
			break
		}
		if restarting && (r.wanted(key) == nil || r.wouldDropNodeChecks(key)) {
			if r.keepsRecords {
				continue
			}
			if previous := r.leftover(key); previous != nil && previous.Inc != r.inc {
				r.deleted[key] = previous
			}
		}
		keys = append(keys, key)
	}
	r.publish(keys...)
	return len(r.stale) > 0
}

// finishStart publishes the records that have waited, and makes the registry publish every
// further change at once. It leaves deletions to repair.
func (r *registry) finishStart() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.starting = false
	var keys []string
	for key := range r.stale {
		if r.wanted(key) != nil && !r.wouldDropNodeChecks(key) {
			keys = append(keys, key)
		}
	}
	r.publish(keys...)
}

// reconcile makes the node's keys in replica equal to its entries now, without waiting for
// the watch to report them.
func (r *registry) reconcile(replica client.Keyspace) {
	for e, err := range replica.List(context.Background(), "", &client.ListOptions{KeysOnly: true}) {
		if err != nil {
			break // the replica was closed or replaced
		}
		if ownerOf(e.Key) == r.node {
			r.verify(e.Key)
		}
	}
	r.repair()
}

// counts returns the number of instances, of stale keys, and of checks in each status.
func (r *registry) counts() (instances, stale int, checks map[client.CheckStatus]int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	checks = make(map[client.CheckStatus]int)
	for _, c := range r.checks {
		checks[c.status]++
	}
	if instances = len(r.entries); r.entries[""] != nil {
		instances--
	}
	return instances, len(r.stale), checks
}

// hasStale reports whether repair has work to do.
func (r *registry) hasStale() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.stale) > 0
}

// isEmpty reports whether the registry has nothing to publish.
func (r *registry) isEmpty() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.entries) == 0 && !r.needsMetaRecord()
}
