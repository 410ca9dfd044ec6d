package containernet

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
)

const (
	// reservationTime is how long a name stays reserved for a project that no longer has such a container.
	reservationTime = 24 * time.Hour
	// maxReservations bounds the claims without a container. The oldest are dropped first.
	maxReservations = 4096
)

// A claim is the use of a name in one scope of a named network.
type claim struct {
	name string
	scope
}

// claims holds the uses of the names that have several meanings. Each value is the Unix time at which the claim
// lost its last container, or 0. From then on, a project's claim is a reservation: it keeps the name from leading
// to another project. Names with a single meaning, such as the random host names of short jobs, would displace
// the others. A map is never modified.
type claims map[claim]int64

type storedClaim struct {
	Name    string `json:"name"`
	Network string `json:"network"`
	Project string `json:"project"`
	Stopped int64  `json:"stopped"`
}

func (cs claims) stored() (all []storedClaim) {
	for c, stopped := range cs {
		all = append(all, storedClaim{c.name, c.network, c.project, stopped})
	}
	return all
}

func claimsOf(stored []storedClaim) claims {
	cs := make(claims)
	for _, s := range stored {
		cs[claim{s.Name, scope{s.Network, s.Project}}] = s.Stopped
	}
	return cs
}

// stopped returns the recent claims that have no container in x.
func (cs claims) stopped(x *aliasIndex, now time.Time) claims {
	runs := func(c claim) bool { return slices.Contains(x.scopes[c.name], c.scope) }
	stopped := make(claims)
	for c, since := range cs {
		since = cmp.Or(since, now.Unix())
		if !runs(c) && now.Sub(time.Unix(since, 0)) < reservationTime {
			stopped[c] = since
		}
	}
	newestFirst := slices.SortedFunc(maps.Keys(stopped), func(a, b claim) int { return cmp.Compare(stopped[b], stopped[a]) })
	for _, c := range newestFirst[min(len(newestFirst), maxReservations):] {
		delete(stopped, c)
	}
	return stopped
}

// reserve sets the claims of a new index, and adds the reservations to its scopes.
func (x *aliasIndex) reserve(previous claims, now time.Time) {
	x.claims = previous.stopped(x, now)
	successors := make(map[claim]bool)
	for c := range x.claims {
		if c.project != "" {
			successor := claim{c.name, scope{network: c.network}}
			_, isRival := previous[successor]
			successors[successor] = !isRival
			x.scopes[c.name] = append(x.scopes[c.name], c.scope)
		}
	}
	for name, scopes := range x.scopes {
		if isService := x.services[name] && !strings.Contains(name, "."); len(scopes) == 1 && !isService {
			continue
		}
		for _, s := range scopes {
			c := claim{name, s}
			if _, stopped := x.claims[c]; !stopped && s.network != "" && !successors[c] {
				x.claims[c] = 0
			}
		}
	}
}

// reserved reports whether the project that a prefers has a reservation for the name, on one of a's networks.
func (x aliasIndex) reserved(name string, a asker) bool {
	project := a.preferredProject(name)
	return project != "" && slices.ContainsFunc(a.networks, func(network string) bool {
		return x.claims[claim{name, scope{network, project}}] != 0
	})
}

// successors returns the containers that stand in for the one that a's reservation is about, as when a database
// moves out of its Compose file. They have no project, and no claim, because they have got the name later.
func (x aliasIndex) successors(name string, a asker) []client.ServiceInstance {
	for _, network := range a.networks {
		_, isRival := x.claims[claim{name, scope{network: network}}]
		if isRival || x.claims[claim{name, scope{network, a.preferredProject(name)}}] == 0 {
			continue
		}
		found := slices.DeleteFunc(slices.Clone(x.named[scopedName{network, name}]), func(i client.ServiceInstance) bool {
			return i.Service.Meta[projectKey] != ""
		})
		if len(found) > 0 {
			return found
		}
	}
	return nil
}
