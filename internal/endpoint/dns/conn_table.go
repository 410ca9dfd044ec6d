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

	mu    sync.Mutex // protects conns
	conns map[net.Conn]activity
}

type activity struct {
	last      time.Time
	forwarded int // queries that wait for a forwarder
}

func newConnTable(limit int) *connTable {
	return &connTable{slots: make(chan struct{}, limit), conns: make(map[net.Conn]activity)}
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
			t.touch(conn, 0)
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
	for conn, a := range t.conns {
		if a.forwarded == 0 && !a.last.After(oldest) {
			idlest, oldest = conn, a.last
		}
	}
	return idlest
}

// touch records that conn is in use, and adds to its number of forwarded queries.
func (t *connTable) touch(conn net.Conn, forwarded int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.conns[conn] = activity{time.Now(), t.conns[conn].forwarded + forwarded}
}

// remove closes conn, and frees its slot.
func (t *connTable) remove(conn net.Conn) {
	conn.Close()
	t.mu.Lock()
	delete(t.conns, conn)
	t.mu.Unlock()
	<-t.slots
}
