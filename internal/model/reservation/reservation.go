// Package reservation lists what the lease sessions of a removed strong keyspace held. Their clients may
// run until the sessions would have expired, so a new keyspace with the same name must not grant the same
// things before then. The package performs no I/O.
package reservation

import (
	"cmp"
	"encoding/binary"
	"sort"
	"strconv"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/meshkv/meshkv/internal/base/coldsort"
)

// A Kind is a namespace of reservations. The values are stored, and order the kinds by importance.
type Kind byte

// The kinds.
const (
	Lock      Kind = iota + 1 // a lock, election or semaphore, by name
	Directory                 // the keys under a prefix, each of which is a contender for one lock
	Pool                      // a pool in which a session had a block
	Key                       // a key that was bound to a session
)

// A Source has the reservations that apply to one keyspace.
type Source interface {
	// Remaining returns for how long something is still reserved.
	Remaining(kind Kind, name string) time.Duration
	// Blocks returns the reserved blocks of a pool.
	Blocks(pool string) []Block
	// Moving reports whether the whole keyspace is reserved for a restore, which is moving the keys that
	// were written since the removal into it.
	Moving() bool
	// Release ends the reservations of all kinds that have the name.
	Release(name string) error
}

// MaxMoveTime limits how long [Source.Moving] is true, because the restore may have been interrupted.
const MaxMoveTime = 10 * time.Second

// DirectoryOf returns the name of a key's [Directory], which is also the name of an etcd lock.
func DirectoryOf(key string) string { return key[:max(strings.LastIndexByte(key, '/'), 0)] }

// IsEtcdContender reports whether key has the form that etcd's clients use for locks and elections.
func IsEtcdContender(key string, session uint64) bool {
	return strings.HasSuffix(key, "/"+strconv.FormatUint(session, 16))
}

const (
	// format is the first byte of a Table. Its start follows, and then the entries, sorted by
	// hash. Each has the hash of its kind and name in 8 bytes, and its end. Times are Unix seconds in 5 bytes,
	// and all numbers are big-endian. A table has no names, because every client can read it, and because an
	// erasure must leave no key behind.
	format      = 1
	headerBytes = 6
	entryBytes  = 13
	// MaxEntries keeps a Table within the size of a value.
	MaxEntries = 5000
)

// A Table is an encoded set of reservations.
type Table []byte

func hash(kind Kind, name string) uint64 { return xxhash.Sum64String(string(rune(kind)) + name) }

// Start returns the time from which the reservations of t were counted.
func (t Table) Start() time.Time {
	if len(t) < headerBytes {
		return time.Time{}
	}
	return timeOf(t[1:])
}

// entries returns the encoded entries of t, or nil if t has another format.
func (t Table) entries(format byte) []byte {
	if len(t) < headerBytes || t[0] != format {
		return nil
	}
	return t[headerBytes:]
}

// Until returns when the reservation ends, or the zero time if t has none.
func (t Table) Until(kind Kind, name string) time.Time {
	entries, want := t.entries(format), hash(kind, name)
	entry := func(i int) []byte { return entries[i*entryBytes:] }
	i, found := sort.Find(len(entries)/entryBytes, func(i int) int { return cmp.Compare(want, binary.BigEndian.Uint64(entry(i))) })
	if !found {
		return time.Time{}
	}
	return endOf(entry(i))
}

func endOf(entry []byte) time.Time { return timeOf(entry[8:]) }

func timeOf(b []byte) time.Time {
	return time.Unix(int64(b[0])<<32|int64(binary.BigEndian.Uint32(b[1:])), 0)
}

func appendTime(t Table, unix int64) Table {
	return binary.BigEndian.AppendUint32(append(t, byte(unix>>32)), uint32(unix))
}

func (e entry) appendTo(t Table) Table {
	return appendTime(binary.BigEndian.AppendUint64(t, e.hash), e.until)
}

// A Builder collects reservations. The zero value is empty.
type Builder struct {
	byHash map[uint64]entry
	blocks []blockEntry
}

type entry struct {
	kind  Kind
	hash  uint64
	until int64 // in Unix seconds
}

// Add reserves something until the given time at least.
func (b *Builder) Add(kind Kind, name string, until time.Time) {
	if b.byHash == nil {
		b.byHash = make(map[uint64]entry)
	}
	h := hash(kind, name)
	b.byHash[h] = entry{kind, h, max(b.byHash[h].until, until.Unix()+1)}
}

// Table returns the reservations, which were counted from start, and when the last one ends. Beyond
// MaxEntries, it omits first the keys that last longest, which are the least likely to be locks.
func (b *Builder) Table(start time.Time) (t Table, end time.Time, omitted int) {
	all := make([]entry, 0, len(b.byHash))
	for _, e := range b.byHash {
		all = append(all, e)
	}
	coldsort.SortFunc(all, func(a, b entry) int {
		return cmp.Or(cmp.Compare(a.kind, b.kind), cmp.Compare(a.until, b.until), cmp.Compare(a.hash, b.hash))
	})
	all = all[:min(len(all), MaxEntries)]
	coldsort.SortFunc(all, func(a, b entry) int { return cmp.Compare(a.hash, b.hash) })
	t = appendTime(Table{format}, start.Unix())
	var last int64
	for _, e := range all {
		t = e.appendTo(t)
		last = max(last, e.until)
	}
	return t, time.Unix(last, 0), len(b.byHash) - len(all)
}
