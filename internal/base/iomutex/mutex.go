// Package iomutex provides a mutex for critical sections that wait for the disk
// or the network.
//
// In a [testing/synctest] bubble, a goroutine that waits for a [sync.Mutex] stops
// the clock. If the holder is waiting for a simulated disk or network, it needs
// the clock to advance, and the test deadlocks. Waiting for this mutex lets the
// clock advance. Use sync.Mutex everywhere else, since it is faster.
package iomutex

import "sync"

// A Mutex is a mutual exclusion lock. The zero value is unlocked. A Mutex must
// not be copied after first use.
type Mutex struct {
	mu       sync.Mutex // protects the fields below
	locked   bool
	unlocked sync.Cond
}

// Lock waits until m is unlocked and locks it.
func (m *Mutex) Lock() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.unlocked.L == nil {
		m.unlocked.L = &m.mu
	}
	for m.locked {
		m.unlocked.Wait()
	}
	m.locked = true
}

// TryLock locks m if it is unlocked, and reports whether it did.
func (m *Mutex) TryLock() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.locked {
		return false
	}
	m.locked = true
	return true
}

// Unlock unlocks m. It panics if m is not locked.
func (m *Mutex) Unlock() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.locked {
		panic("iomutex: unlock of an unlocked mutex")
	}
	m.locked = false
	m.unlocked.Signal()
}
