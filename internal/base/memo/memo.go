// Package memo caches the encodings of an immutable value, so that a result that many
// clients wait for is encoded only once.
package memo

import "sync"

// maxKeys bounds a Cache, because clients choose the parameters from which keys are built.
const maxKeys = 16

// A Cache holds the encodings of one value. The zero value is ready to use, and a nil
// Cache caches nothing. It is safe for concurrent use.
type Cache struct {
	mu        sync.Mutex // protects encodings
	encodings map[string]func() ([]byte, error)
}

// Get returns the encoding that key names, and calls encode if it is not cached.
// Concurrent callers share one call. The key must cover the format and every parameter
// that encode depends on. The caller must not modify the result.
func (c *Cache) Get(key string, encode func() ([]byte, error)) ([]byte, error) {
	if c == nil {
		return encode()
	}
	c.mu.Lock()
	get := c.encodings[key]
	if get == nil {
		if c.encodings == nil {
			c.encodings = make(map[string]func() ([]byte, error))
		}
		if get = sync.OnceValues(encode); len(c.encodings) < maxKeys {
			c.encodings[key] = get
		}
	}
	c.mu.Unlock()
	return get()
}
