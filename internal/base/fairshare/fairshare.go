// Package fairshare limits a resource that all clients of a server share, such as open watches,
// so that one client cannot lock out the others.
//
// Up to the limit, the resource is handed out in order of arrival. Beyond it, there is a
// reserve of a tenth, of which a client may hold only as much as then remains free (dynamic
// thresholds; Choudhury and Hahne 1998). A client that has exhausted the limit therefore gets
// nothing of the reserve, and several greedy ones still leave some of it.
package fairshare

import (
	"hash/crc32"
	"net/netip"
	"sync/atomic"
)

// buckets is the number of counters to which client addresses are hashed, as in stochastic fair
// queuing. That needs no lock and bounds the memory. Addresses that collide count as one client.
const buckets = 1024

// A Budget counts the use of one resource. The zero value is usable, and safe for concurrent use.
type Budget struct {
	used atomic.Int64
	held [buckets]atomic.Int64
}

// Used returns the amount that all clients hold together.
func (b *Budget) Used() int64 { return b.used.Load() }

// A Share is one client's access to a Budget.
type Share struct {
	used, held *atomic.Int64
	limit      int64
}

// Share returns the share of the client at addr, an IP address with a port. The port is ignored,
// and all clients without an IP address count as one.
func (b *Budget) Share(addr string, limit int64) Share {
	at, _ := netip.ParseAddrPort(addr)
	ip := at.Addr().As16()
	return Share{&b.used, &b.held[crc32.ChecksumIEEE(ip[:])%buckets], limit}
}

// Capacity returns the most that all clients can hold under the given limit.
func Capacity(limit int64) int64 { return limit + limit/10 }

// Acquire takes n units and reports true, or takes nothing.
func (s Share) Acquire(n int64) bool {
	if !s.allows(s.used.Add(n), s.held.Add(n)) {
		s.Add(-n)
		return false
	}
	return true
}

// Add takes n units unconditionally, or returns them if n is negative.
func (s Share) Add(n int64) {
	s.used.Add(n)
	s.held.Add(n)
}

// Exhausted reports whether Acquire would refuse even one unit.
func (s Share) Exhausted() bool { return !s.allows(s.used.Load()+1, s.held.Load()+1) }

func (s Share) allows(used, held int64) bool {
	return used <= s.limit || held <= Capacity(s.limit)-used
}
