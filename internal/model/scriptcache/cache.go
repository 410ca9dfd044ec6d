// Package scriptcache caches Redis scripts by their SHA-1 digest. It contains no
// interpreter, so a Raft leader can cache sources on behalf of the agents that run them.
package scriptcache

import (
	"container/list"
	"crypto/sha1"
	"encoding/hex"
	"sync"
)

// MaxSource is the maximum length of a script, in bytes. It also bounds the time that the
// compiler takes, which is quadratic in the number of constants.
const MaxSource = 64 << 10

const (
	// Capacity is the size of a cache, in bytes of source.
	Capacity = 4 << 20
	// entryCost is what each script counts toward Capacity in addition to its source.
	entryCost = 256
)

// Digest returns the name of a script: the SHA-1 digest of its source, in lower-case hexadecimal.
func Digest(source string) string {
	sum := sha1.Sum([]byte(source))
	return hex.EncodeToString(sum[:])
}

// A Cache maps digests to scripts in some representation T. When it is full, it evicts the
// least recently used script. The zero value is empty. It is safe for concurrent use.
type Cache[T any] struct {
	mu      sync.Mutex // protects the fields below
	entries map[string]*list.Element
	order   list.List // of entry[T], most recently used first
	size    int
}

type entry[T any] struct {
	digest string
	script T
	size   int
}

// Get returns the script with the given digest.
func (c *Cache[T]) Get(digest string) (script T, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.entries[digest]
	if e == nil {
		return script, false
	}
	c.order.MoveToFront(e)
	return e.Value.(entry[T]).script, true
}

// Add stores script under the digest of its source.
func (c *Cache[T]) Add(source string, script T) {
	added := entry[T]{Digest(source), script, len(source) + entryCost}
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.entries[added.digest]; e != nil {
		c.order.MoveToFront(e)
		return
	}
	if c.entries == nil {
		c.entries = make(map[string]*list.Element)
	}
	c.entries[added.digest] = c.order.PushFront(added)
	for c.size += added.size; c.size > Capacity; {
		oldest := c.order.Remove(c.order.Back()).(entry[T])
		delete(c.entries, oldest.digest)
		c.size -= oldest.size
	}
}

// Clear removes all scripts.
func (c *Cache[T]) Clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.entries, c.size = nil, 0
	c.order.Init()
}
