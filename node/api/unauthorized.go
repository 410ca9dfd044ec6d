package api

import (
	"cmp"
	"net"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/base/coldsort"
)

const (
	// maxUnauthorized limits how many client addresses an unauthorizedTracker records.
	// Further addresses are ignored until there is space.
	maxUnauthorized = 50
	// unauthorizedRetention is how long an idle address is remembered.
	unauthorizedRetention = time.Hour
)

// An UnauthorizedClient is an IP address whose requests are served only because of
// Options.Permissive. The clients at that address lack the permissions that their calls
// require, and would be denied without that option.
type UnauthorizedClient struct {
	Addr  string    // IP address, without a port
	Local bool      // the clients are on this machine; granting permissions to the client "local" admits them
	Seen  time.Time // when the last call ended; zero while a request or connection is open
}

// An unauthorizedTracker records the clients that only permissive mode admits.
type unauthorizedTracker struct {
	mu     sync.Mutex // protects byAddr and its values
	byAddr map[string]*unauthorizedAddr
}

// An unauthorizedAddr is the tracker's record of one IP address.
type unauthorizedAddr struct {
	perms *permissions // the permissions that were insufficient
	open  int          // number of open requests and connections
	seen  time.Time    // when the last request or connection ended
}

// relevant reports whether the record should still be reported. A record for the client
// "local" becomes obsolete when the cluster's permissions change, because the change
// may have granted the missing permission. If the permission is still missing, the
// client's next call is recorded again.
func (l *unauthorizedAddr) relevant(now time.Time) bool {
	return (l.perms.via == viaNothing || !l.perms.expired()) && (l.open > 0 || now.Sub(l.seen) < unauthorizedRetention)
}

// record notes that principal v would be denied without permissive mode. Its request or
// connection counts as open until release is called, unless v.untracked is set.
func (ls *unauthorizedTracker) record(v *principal, s *permissions, now time.Time) {
	host, _, err := net.SplitHostPort(v.addr)
	if err != nil {
		return
	}
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if v.unauthorized != nil {
		v.unauthorized.perms = s
		return
	}
	l := ls.byAddr[host]
	if l == nil {
		for addr, old := range ls.byAddr {
			if old.open == 0 && !old.relevant(now) {
				delete(ls.byAddr, addr)
			}
		}
		if len(ls.byAddr) >= maxUnauthorized {
			return
		}
		if ls.byAddr == nil {
			ls.byAddr = make(map[string]*unauthorizedAddr)
		}
		l = new(unauthorizedAddr)
		ls.byAddr[host] = l
	}
	l.perms = s
	if v.untracked {
		l.seen = now
		return
	}
	v.unauthorized = l
	l.open++
}

// release records that the request or connection of principal v has ended.
func (ls *unauthorizedTracker) release(v *principal, now time.Time) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if v.unauthorized != nil {
		v.unauthorized.open--
		v.unauthorized.seen = now
	}
}

// UnauthorizedClients lists the clients that only permissive mode admits, sorted by address. The
// list is empty unless the server is permissive.
func (m *Meter) UnauthorizedClients() (all []UnauthorizedClient) {
	now := time.Now()
	m.unauthorized.mu.Lock()
	defer m.unauthorized.mu.Unlock()
	for addr, l := range m.unauthorized.byAddr {
		if !l.relevant(now) {
			continue
		}
		one := UnauthorizedClient{Addr: addr, Local: l.perms.via == viaLocal}
		if l.open == 0 {
			one.Seen = l.seen
		}
		all = append(all, one)
	}
	coldsort.SortFunc(all, func(a, b UnauthorizedClient) int { return cmp.Compare(a.Addr, b.Addr) })
	return all
}
