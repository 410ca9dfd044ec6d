package readreplica

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"iter"
	"strconv"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/consensus/replica"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/internal/placements"
)

// A mirror (a read-only replica of a strong keyspace) identifies each change by its
// sequence number. If the disks of all Raft voters are rolled back, the voters reuse
// sequence numbers. A mirror that still has the lost changes then ignores the new
// changes with the same numbers. Anti-entropy cannot repair this, because it does not
// compare values. It even spreads the lost changes to other mirrors.
//
// An audit detects the divergence by looking for three symptoms:
//
//   - The leader's mirror has a change that the Raft group has not committed.
//   - The leader's mirror differs from the leader's state machine.
//   - Any mirror differs from the checksums that the leader publishes. This finds a
//     node that was offline until the voters had reused all the lost sequence numbers.
//
// The node that detects a divergence increments the keyspace's resync counter in
// MirrorConfig.Published. The counter is part of the mirror's ID, so every node drops its
// mirror and syncs a new one.

const (
	// auditInterval is the minimum time between two scans of a mirror that is changing.
	auditInterval = 15 * time.Second
	// auditPausePerKey bounds the share of CPU time that scanning a large keyspace
	// takes. The time between two scans is this duration times the number of keys, but
	// at least auditInterval.
	auditPausePerKey = 200 * time.Microsecond
	// auditReadTimeout bounds the linearizable read that confirms a difference.
	auditReadTimeout = 2 * time.Second
	// checksumBuckets is the number of groups into which keys are divided. Each group
	// has its own checksum.
	checksumBuckets = 32
)

// resyncsKey and checksumsKey return the keys in MirrorConfig.Published that hold a
// keyspace's resync counter and its checksums. That system keyspace also holds the entries
// of the placement table. The suffix keeps these keys from being parsed as entries.
func resyncsKey(name string) string   { return name + "~resyncs" + keyspace.MirrorSuffix }
func checksumsKey(name string) string { return name + "~checksums" + keyspace.MirrorSuffix }

// resyncs returns how often the mirrors (read-only replicas) of a strong keyspace have
// been rebuilt because they had diverged.
func (m *Mirrors) resyncs(name string) (count uint64) {
	values, _ := placements.Siblings(m.cfg.Published, resyncsKey(name)) // the key usually does not exist
	for _, v := range values {
		if n, err := strconv.ParseUint(string(v), 10, 64); err == nil {
			count = max(count, n)
		}
	}
	return count
}

// resync makes every node discard and rebuild its mirror (read-only replica) of a
// strong keyspace. The argument origin identifies the mirror that was found to have
// diverged. If that mirror has already been replaced, resync does nothing.
func (m *Mirrors) resync(ctx context.Context, name string, origin crdt.Inc, reason string) {
	e, _ := m.cfg.Strong.Entry(name)
	count := m.resyncs(name)
	if current, _, err := identity(e, count); err != nil || current != origin {
		return
	}
	_, err := m.cfg.Published.Put(ctx, resyncsKey(name), strconv.AppendUint(nil, count+1, 10), nil)
	if err != nil {
		m.cfg.Logger.Error("the read-only replicas of a strong keyspace have diverged from the voters (its Raft servers), and this node failed to start rebuilding them", "keyspace", name, "reason", reason, "err", err)
		return
	}
	m.cfg.Logger.Warn("read-only replicas have diverged from the voters (the keyspace's Raft servers), whose disks may have been rolled back; resyncing the read-only replicas", "keyspace", name, "reason", reason)
}

// An audit holds the state of the divergence checks of one mirror. It is used by one goroutine.
type audit struct {
	m      *Mirrors
	name   string // name of the strong keyspace
	mirror *keyspace.Keyspace

	verified client.Version // version of the published checksums that were compared last

	// The remaining fields are used while this node is the leader.
	view    *machine.View // snapshot of the Raft state; compared with the mirror once the mirror has caught up
	next    time.Time     // earliest time for the next snapshot
	scanned client.Digest // digest of the mirror at the last snapshot, to skip an unchanged mirror
}

// step runs the checks that are due. r is the local Raft replica, or nil.
func (a *audit) step(ctx context.Context, r *replica.Replica) {
	var leads bool
	if r != nil {
		now, _ := r.Group().Leadership()
		leads = now.Leads
	}
	var reason string
	var err error
	if leads {
		reason, err = a.checkAsLeader(ctx, r)
	} else {
		a.view = nil
		reason, err = a.checkPublished(ctx)
	}
	if err != nil {
		a.m.cfg.Logger.Debug("failed to verify a read-only replica; will retry", "keyspace", a.name, "err", err)
	} else if reason != "" {
		a.m.resync(ctx, a.name, a.mirror.Origin(), reason)
	}
}

// checkAsLeader compares the mirror with the Raft replica r. It returns a description
// of the divergence, or "" if there is none.
func (a *audit) checkAsLeader(ctx context.Context, r *replica.Replica) (reason string, err error) {
	read := func() (*machine.View, error) {
		ctx, cancel := context.WithTimeout(ctx, auditReadTimeout)
		defer cancel()
		return r.Read(ctx)
	}
	p := a.mirror.MirrorPosition()
	if newest := p.Seq + p.Behind; newest > uint64(r.View().Status().Seq) {
		v, err := read() // a linearizable read, which includes every change that any voter has applied
		if err != nil {
			return "", err
		}
		if committed := uint64(v.Status().Seq); newest > committed {
			return fmt.Sprintf("the read-only replica has change %d, but only %d are committed", newest, committed), nil
		}
	}
	if a.view == nil {
		if digest, _ := a.mirror.Digest(ctx); digest != a.scanned && !time.Now().Before(a.next) {
			if a.view, err = read(); err == nil {
				a.scanned = digest
			}
		}
		return "", err
	}
	view := a.view
	if p.Seq < uint64(view.Status().Seq) {
		return "", nil
	}
	a.next = time.Now().Add(max(auditInterval, time.Duration(view.Status().Keys)*auditPausePerKey))
	if reason, err = compareEntries(a.mirror.List(ctx, "", nil), view, read); reason != "" || err != nil {
		return reason, err
	}
	a.view = nil
	if a.m.cfg.Level() < protocol.MirrorChecksums {
		return "", nil
	}
	b, err := json.Marshal(checksumsOf(a.mirror.Origin(), view))
	if err == nil {
		_, err = a.m.cfg.Published.Put(ctx, checksumsKey(a.name), b, nil)
	}
	return "", err
}

// compareEntries compares the entries of a mirror (a read-only replica) with the state
// of the Raft voters. It returns a description of a difference, or "" if there is none.
//
// before is a snapshot of the voters' state, and the mirror must have caught up with it
// before entries is iterated. The mirror may receive further changes during the
// iteration. To account for those, compareEntries calls read at the end, which must
// return a current, linearizable snapshot.
func compareEntries(entries iter.Seq2[client.Entry, error], before *machine.View, read func() (*machine.View, error)) (difference string, err error) {
	next, stop := iter.Pull(before.All())
	defer stop()
	var absent []*machine.Entry // in the snapshot but not in the mirror; legitimate only if they have changed since
	var newest uint64
	want, more := next()
	for got, err := range entries {
		if err != nil {
			return "", err
		}
		for ; more && want.Key < got.Key; want, more = next() {
			absent = append(absent, want)
		}
		newest = max(newest, got.Version.Seq)
		if got.Version.Seq > uint64(before.Status().Revision) {
			continue
		}
		if !more || want.Key != got.Key || uint64(want.Mod) != got.Version.Seq || !bytes.Equal(want.Value, got.Value) {
			return fmt.Sprintf("its value of revision %d is not the voters'", got.Version.Seq), nil
		}
		want, more = next()
	}
	for ; more; want, more = next() {
		absent = append(absent, want)
	}
	after, err := read()
	if err != nil {
		return "", err
	}
	if committed := uint64(after.Status().Revision); newest > committed {
		return fmt.Sprintf("the read-only replica has revision %d, but the voters are at %d", newest, committed), nil
	}
	for _, e := range absent {
		if now := after.Get(e.Key); now != nil && now.Seq == e.Seq {
			return fmt.Sprintf("the read-only replica lacks the value of revision %d", e.Mod), nil
		}
	}
	return "", nil
}

// checksums summarizes the entries of a strong keyspace after change Seq.
type checksums struct {
	Origin   crdt.Inc                `json:"origin"`
	Seq      uint64                  `json:"seq"`
	Revision uint64                  `json:"revision"`
	Counts   [checksumBuckets]uint64 `json:"counts"`
	Sums     [checksumBuckets]uint32 `json:"sums"`
}

// checksumsOf computes the checksums of v, a snapshot of the Raft state machine.
func checksumsOf(origin crdt.Inc, v *machine.View) *checksums {
	c := &checksums{Origin: origin, Seq: uint64(v.Status().Seq), Revision: uint64(v.Status().Revision)}
	for e := range v.All() {
		c.add(e.Key, uint64(e.Mod), e.Value)
	}
	return c
}

// add includes one entry in the checksum of its bucket.
func (c *checksums) add(key string, revision uint64, value []byte) {
	keyHash := xxhash.Sum64String(key)
	var b [24]byte
	binary.LittleEndian.PutUint64(b[0:], keyHash)
	binary.LittleEndian.PutUint64(b[8:], revision)
	binary.LittleEndian.PutUint64(b[16:], xxhash.Sum64(value))
	c.Counts[keyHash%checksumBuckets]++
	c.Sums[keyHash%checksumBuckets] += uint32(xxhash.Sum64(b[:]))
}

// contradicts reports whether the entries of a mirror (a read-only replica) prove that
// it has diverged from the checksums c.
//
// The mirror must have all changes up to c.Seq. It may also have later changes, so two
// kinds of difference prove nothing and are ignored: entries newer than c.Revision, and
// buckets that have fewer entries than in c because of later overwrites or deletes.
func (c *checksums) contradicts(entries iter.Seq2[client.Entry, error]) (bool, error) {
	var own checksums
	for e, err := range entries {
		if err != nil {
			return false, err
		}
		if e.Version.Seq <= c.Revision {
			own.add(e.Key, e.Version.Seq, e.Value)
		}
	}
	for i, count := range own.Counts {
		if count > c.Counts[i] || count == c.Counts[i] && own.Sums[i] != c.Sums[i] {
			return true, nil
		}
	}
	return false, nil
}

// checkPublished compares the mirror with the checksums that the leader has published.
// It returns a description of the divergence, or "" if there is none.
func (a *audit) checkPublished(ctx context.Context) (reason string, err error) {
	e, err := a.m.cfg.Published.Get(ctx, checksumsKey(a.name), nil)
	if err != nil || e.Version == a.verified {
		return "", nil // no checksums are published, or they were verified already
	}
	var c checksums
	if err := json.Unmarshal(e.Value, &c); err != nil || c.Origin != a.mirror.Origin() {
		a.verified = e.Version
		return "", err
	}
	if a.mirror.MirrorPosition().Seq < c.Seq {
		return "", nil
	}
	differs, err := c.contradicts(a.mirror.List(ctx, "", nil))
	if differs {
		return fmt.Sprintf("the read-only replica does not match the leader's checksums of revision %d", c.Revision), nil
	}
	if err == nil {
		a.verified = e.Version
	}
	return "", err
}
