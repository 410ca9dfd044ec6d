package dns

import (
	"net"
	"sync"
	"time"
)

// evictAfter protects a connection from eviction while its next query is under way, so that
// the clients in a burst do not evict each other.
const evictAfter = 100 * time.Millisecond

// A connTable bounds the open TCP connections. At the limit it closes the connection that
// has been idle longest, as RFC 7766 §6.2.3 allows, so that idle clients do not delay a query.
type connTable struct {
	slots chan struct{} // has one element per connection

	mu        sync.Mutex             // protects idleSince
	idleSince map[net.Conn]time.Time // zero while a query waits for a forwarder
}

func newConnTable(limit int) *connTable {
	return &connTable{slots: make(chan struct{}, limit), idleSince: make(map[net.Conn]time.Time)}
}

// add blocks until conn has a slot. The caller must call remove.
func (t *connTable) add(conn net.Conn) {
	for {
		if len(t.slots) == cap(t.slots) {
			if idlest := t.idlest(); idlest != nil {
				idlest.Close() // its goroutine frees the slot
			}
		}
		select {
		case t.slots <- struct{}{}:
			t.setIdleSince(conn, time.Now())
			return
		case <-time.After(evictAfter / 4):
		}
	}
}

// idlest returns the connection to evict, or nil.
func (t *connTable) idlest() (idlest net.Conn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	oldest := time.Now().Add(-evictAfter)
	for conn, since := range t.idleSince {
		if !since.IsZero() && !since.After(oldest) {
			idlest, oldest = conn, since
		}
	}
	return idlest
}

func (t *connTable) setIdleSince(conn net.Conn, since time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.idleSince[conn] = since
}

// remove closes conn, and frees its slot.
func (t *connTable) remove(conn net.Conn) {
	conn.Close()
	t.mu.Lock()
	delete(t.idleSince, conn)
	t.mu.Unlock()
	<-t.slots
}
