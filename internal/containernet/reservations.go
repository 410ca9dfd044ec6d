package containernet

import (
	"cmp"
	"fmt"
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

// A claimState is zero while the claim has a container. Afterwards, a project's claim is a reservation: it keeps
// the name from leading to another project.
type claimState struct {
	stopped int64 // Unix time
	// open means that no container without a project had the name then, or on the day before. One that gets the name later
	// stands in for the project's, as when a database moves out of its Compose file.
	open bool
}

// claims holds the uses of the names that have several meanings. Names with a single meaning, such as the
// random host names of short jobs, would displace the others. A map is never modified.
type claims map[claim]claimState

type storedClaim struct {
	Name    string `json:"name"`
	Network string `json:"network"`
	Project string `json:"project"`
	Stopped int64  `json:"stopped"`
	Open    bool   `json:"open"`
}

func (cs claims) stored() (all []storedClaim) {
	for c, state := range cs {
		all = append(all, storedClaim{c.name, c.network, c.project, state.stopped, state.open})
	}
	return all
}

func claimsOf(stored []storedClaim) claims {
	cs := make(claims)
	for _, s := range stored {
		cs[claim{s.Name, scope{s.Network, s.Project}}] = claimState{s.Stopped, s.Open}
	}
	return cs
}

// stopped returns the recent claims that have no container in x.
func (cs claims) stopped(x *aliasIndex, now time.Time) claims {
	runs := func(c claim) bool { return slices.Contains(x.scopes[c.name], c.scope) }
	stopped := make(claims)
	for c, state := range cs {
		if state.stopped == 0 {
			_, conflicts := cs[claim{c.name, scope{network: c.network}}]
			state = claimState{now.Unix(), !conflicts}
		}
		if !runs(c) && now.Sub(time.Unix(state.stopped, 0)) < reservationTime {
			stopped[c] = state
		}
	}
	newestFirst := slices.SortedFunc(maps.Keys(stopped), func(a, b claim) int { return cmp.Compare(stopped[b].stopped, stopped[a].stopped) })
	for _, c := range newestFirst[min(len(newestFirst), maxReservations):] {
		delete(stopped, c)
	}
	return stopped
}

// reserve sets the claims of a new index, and adds the reservations to its scopes.
func (x *aliasIndex) reserve(previous claims, now time.Time) {
	x.claims = previous.stopped(x, now)
	for c := range x.claims {
		if c.project != "" {
			x.scopes[c.name] = append(x.scopes[c.name], c.scope)
		}
	}
	for name, scopes := range x.scopes {
		if isService := x.services[name] && !strings.Contains(name, "."); len(scopes) == 1 && !isService {
			continue
		}
		for _, s := range scopes {
			c := claim{name, s}
			if _, stopped := x.claims[c]; !stopped && s.network != "" {
				x.claims[c] = claimState{}
			}
		}
	}
}

// reserved reports whether the project that a prefers has a reservation for the name, on one of a's networks.
func (x aliasIndex) reserved(name string, a asker) bool {
	project := a.preferredProject(name)
	return project != "" && slices.ContainsFunc(a.networks, func(network string) bool {
		return x.claims[claim{name, scope{network, project}}].stopped != 0
	})
}

// successors returns the containers that stand in for the one that a's reservation is about; see claimState.open.
func (x aliasIndex) successors(name string, a asker) []client.ServiceInstance {
	for _, network := range a.networks {
		if !x.claims[claim{name, scope{network, a.preferredProject(name)}}].open {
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

// reservationNotes describes the reservations that keep local containers from reaching another container with that name.
func reservationNotes(local []Container, x aliasIndex, saved claims, now time.Time) (notes []string) {
	x.claims = saved.stopped(&x, now)
	for c, state := range x.claims {
		a := asker{project: c.project, networks: []string{c.network}}
		asks := slices.ContainsFunc(local, func(l Container) bool { return l.Network == c.network && strings.EqualFold(l.Project, c.project) })
		hides := len(x.named[scopedName{c.network, c.name}]) > 0 && len(x.lookupExact(c.name, a)) == 0
		if asks && hides && isShortName(c.name) {
			end := time.Unix(state.stopped, 0).Add(reservationTime).UTC().Format(time.RFC3339)
			notes = append(notes, fmt.Sprintf("the %s of the project %s has stopped, so until %s its containers do not reach the other %[1]s on the network %[4]s; if it has moved on purpose, use %s, or restart 'meshkv net run'",
				c.name, c.project, end, c.network, qualifiedName(c.name, "PROJECT")))
		}
	}
	slices.Sort(notes)
	return notes
}
