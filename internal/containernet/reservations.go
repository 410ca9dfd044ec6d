package containernet

import (
	"cmp"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
)

const (
	// reservationTime is how long a name stays reserved for a project that no longer has such a container.
	reservationTime = 24 * time.Hour
	// maxReservations bounds the reservations. Those that are not contested are dropped first, and then the oldest.
	maxReservations = 4096
)

// A claim is a project's use of a name on one network. When the project loses its last container with the name, the
// claim becomes a reservation, which keeps the project's callers from switching to another container.
type claim struct {
	Name    string    `json:"name"`
	Network string    `json:"network"` // as in Container
	Project string    `json:"project"`
	Lost    time.Time `json:"lost"` // zero while the project has such a container
	// Clashed means that another project has had the name on the same named network, before this one lost it.
	Clashed bool `json:"clashed,omitempty"`

	contested bool // another project, a plain container or a service has had the name too
}

func (c claim) scope() scope { return scope{c.Network, c.Project} }

func (c claim) expired() bool { return !c.Lost.IsZero() && time.Since(c.Lost) >= reservationTime }

// binds reports whether c applies to a caller that was created at the given time, which is zero if it is unknown.
// A reservation spares later callers, so that a service can move, unless the name is known to have two meanings.
func (c claim) binds(created time.Time) bool {
	return !c.expired() && (c.Lost.IsZero() || c.Clashed || !created.After(c.Lost))
}

// A claimTable derives the claims from the hosts' records and the catalog. It is safe for concurrent use.
type claimTable struct {
	owners  atomic.Pointer[nameOwners]         // nil until a host has announced names
	claims  atomic.Pointer[map[string][]claim] // by name; a map is never modified
	changed chan struct{}                      // wakes Resolver.save

	mu      sync.Mutex     // protects the fields below, and serializes the updates of those above
	names   []NetworkNames // of the hosts
	catalog aliasIndex
}

// noteHosts replaces the records of the hosts.
func (t *claimTable) noteHosts(hosts ...Host) {
	t.mu.Lock()
	defer t.mu.Unlock()
	var names []NetworkNames
	for _, h := range hosts {
		names = append(names, h.Names)
	}
	if t.names != nil && reflect.DeepEqual(names, t.names) { // most changes of a record concern its links
		return
	}
	t.names = names
	t.owners.Store(new(ownersOf(hosts...)))
	t.update()
}

// noteCatalog replaces the running containers. It must be called before x answers queries.
func (t *claimTable) noteCatalog(x aliasIndex) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.catalog = x
	t.update()
}

// load returns the owners and the claims.
func (t *claimTable) load() (owners nameOwners, claims map[string][]claim) {
	if p := t.owners.Load(); p != nil {
		owners = *p
	}
	if p := t.claims.Load(); p != nil {
		claims = *p
	}
	return owners, claims
}

// update replaces t.claims. t.mu must be held.
func (t *claimTable) update() {
	type key struct {
		name string
		scope
	}
	owners, previous := t.load()
	all, now := map[key]claim{}, time.Now()
	for name, claims := range previous {
		for _, c := range claims {
			if c.Lost.IsZero() {
				c.Lost = now // unless the next loop finds a container
			}
			all[key{name, c.scope()}] = c
		}
	}
	for _, current := range []map[string][]scope{owners, t.catalog.scopes} {
		for name, scopes := range current {
			for _, s := range scopes {
				if s.project == "" || !isChosenName(name) || qualifierOf(name) != "" {
					continue
				}
				c := all[key{name, s}]
				c.Name, c.Network, c.Project, c.Lost = name, s.network, s.project, time.Time{}
				all[key{name, s}] = c
			}
		}
	}
	next := map[string][]claim{}
	var contested, uncontested []claim // the reservations
	for k, c := range all {
		running := t.catalog.scopes[k.name]
		isService := t.catalog.services[k.name] && len(running) == 0 // a container is a service too
		c.contested = c.contested || isService || slices.ContainsFunc(running, func(s scope) bool { return s.project != k.project })
		isOtherProject := func(s scope) bool { return s.network == k.network && s.project != "" && s.project != k.project }
		c.Clashed = c.Clashed || c.Lost.IsZero() && k.network != "" && slices.ContainsFunc(running, isOtherProject)
		switch {
		case c.Lost.IsZero():
			next[k.name] = append(next[k.name], c)
		case c.expired():
		case c.contested:
			contested = append(contested, c)
		default:
			uncontested = append(uncontested, c)
		}
	}
	slices.SortFunc(contested, newestFirst)
	slices.SortFunc(uncontested, newestFirst)
	reservations := append(contested, uncontested...)
	for _, c := range reservations[:min(len(reservations), maxReservations)] {
		next[c.Name] = append(next[c.Name], c)
	}
	t.claims.Store(&next)
	wait.Notify(t.changed)
}

func newestFirst(a, b claim) int {
	return cmp.Or(b.Lost.Compare(a.Lost), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Network, b.Network), cmp.Compare(a.Project, b.Project))
}

// contested returns the reservations that may hide another container, newest first.
func (t *claimTable) contested() []claim {
	_, claims := t.load()
	all := slices.Concat(slices.Collect(maps.Values(claims))...)
	all = slices.DeleteFunc(all, func(c claim) bool { return c.Lost.IsZero() || !c.contested })
	slices.SortFunc(all, newestFirst)
	return all
}

// belongsToProject reports whether the project that a prefers has a container with the name on one of a's
// networks, or a reservation that applies to a.
func (x aliasIndex) belongsToProject(name string, a asker) bool {
	project := a.preferredProject(name)
	return slices.ContainsFunc(x.claims[strings.TrimSuffix(name, qualifiedName("", project))], func(c claim) bool {
		return c.Project == project && slices.Contains(a.networks, c.Network) && c.binds(a.created)
	})
}
