package api

import (
	"cmp"
	"net"
	"slices"
	"sync"
	"time"
)

const (
	// maxLacking is how many addresses a permissive server remembers. Further ones are left out until there is room.
	maxLacking = 50
	// lackingFor is for how long it remembers an address from which nothing comes.
	lackingFor = time.Hour
)

// A Lacking is where clients are that a permissive server serves although they show no credential with the rights that their calls
// take. Without Permissive it denies them.
type Lacking struct {
	Addr  string    // without a port
	Local bool      // they are on this machine, and need rights of the client "local"
	Seen  time.Time // when the last call ended; zero: one goes on, or a connection is open
}

// lacking are those that a server knows.
type lacking struct {
	mu sync.Mutex // protects the field below, and what it refers to
	at map[string]*lack
}

// A lack is what is known of one address.
type lack struct {
	of   *standing // that lacked something
	open int       // requests and connections
	seen time.Time // when the last of them ended
}

// worth reports whether an operator should know of it. Once the records change, the client "local" may have what it needs; if not, its
// next call says so.
func (l *lack) worth(now time.Time) bool {
	return (l.of.via == viaNothing || !l.of.isOver()) && (l.open > 0 || now.Sub(l.seen) < lackingFor)
}

// note remembers that a visitor would be denied. Its request or connection goes on until leave, unless it is a passing one.
func (ls *lacking) note(v *visitor, s *standing, now time.Time) {
	host, _, err := net.SplitHostPort(v.addr)
	if err != nil {
		return
	}
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if v.lack != nil {
		v.lack.of = s
		return
	}
	l := ls.at[host]
	if l == nil {
		for addr, old := range ls.at {
			if old.open == 0 && !old.worth(now) {
				delete(ls.at, addr)
			}
		}
		if len(ls.at) >= maxLacking {
			return
		}
		if ls.at == nil {
			ls.at = make(map[string]*lack)
		}
		l = new(lack)
		ls.at[host] = l
	}
	l.of = s
	if v.passing {
		l.seen = now
		return
	}
	v.lack = l
	l.open++
}

// leave says that the request or connection of a visitor has ended.
func (ls *lacking) leave(v *visitor, now time.Time) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if v.lack != nil {
		v.lack.open--
		v.lack.seen = now
	}
}

// Lacking lists them by address. A server that is not permissive has none.
func (s *Server) Lacking() (all []Lacking) {
	now := time.Now()
	s.lacking.mu.Lock()
	defer s.lacking.mu.Unlock()
	for addr, l := range s.lacking.at {
		if !l.worth(now) {
			continue
		}
		one := Lacking{Addr: addr, Local: l.of.via == viaLocal}
		if l.open == 0 {
			one.Seen = l.seen
		}
		all = append(all, one)
	}
	slices.SortFunc(all, func(a, b Lacking) int { return cmp.Compare(a.Addr, b.Addr) })
	return all
}
