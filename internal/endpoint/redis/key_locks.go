package redis

import (
	"hash/maphash"
	"math/bits"
	"sync"
)

// keyLocks makes read-modify-write commands atomic with respect to the other clients of
// this server. Keys are hashed to 64 striped locks. A write that does not read the key
// first takes its lock in shared mode.
type keyLocks struct {
	seed    maphash.Seed
	stripes [64]struct {
		sync.RWMutex
		_ [40]byte // pads each lock to its own cache line
	}
}

// A stripeSet is a bit set of lock stripes.
type stripeSet uint64

func (l *keyLocks) stripe(key string) stripeSet { return 1 << (maphash.String(l.seed, key) & 63) }

// each calls f for every stripe in ascending order. Always locking in this order
// prevents deadlocks.
func (p stripeSet) each(f func(i int)) {
	for rest := uint64(p); rest != 0; rest &= rest - 1 {
		f(bits.TrailingZeros64(rest))
	}
}

func (l *keyLocks) share(p stripeSet)   { p.each(func(i int) { l.stripes[i].RLock() }) }
func (l *keyLocks) unshare(p stripeSet) { p.each(func(i int) { l.stripes[i].RUnlock() }) }
func (l *keyLocks) lock(p stripeSet)    { p.each(func(i int) { l.stripes[i].Lock() }) }
func (l *keyLocks) unlock(p stripeSet)  { p.each(func(i int) { l.stripes[i].Unlock() }) }
