package containernet

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
)

// probeName is a name that every resolver answers with its host's gateway, even without
// an agent. It shows whether a container's queries reach the resolver.
const probeName = "meshkv-net-probe"

// An aliasIndex finds containers by the names that the service catalog does not index.
// All its names are in lower case.
type aliasIndex struct {
	named    map[scopedName][]client.ServiceInstance
	scopes   map[string][]scope   // of the containers with each name; distinct
	services map[string]bool      // names of services, including the containers of the shared network
	askers   map[netip.Addr]asker // by the address of a container

	own    ownNames
	owners nameOwners         // of the hosts' records, which change independently of the catalog
	claims map[string][]claim // as in claimTable
}

// A scopedName is ALIAS, ALIAS.PROJECT.meshkv or ALIAS.NETWORK.meshkv on one network.
type scopedName struct {
	network string // as in Container
	name    string
}

// A scope is the network and the project of a container.
type scope struct{ network, project string }

// An asker is the container that has sent a query.
type asker struct {
	project   string
	networks  []string  // as in Container; in order of preference
	dependsOn []string  // as in Container
	created   time.Time // as in Container
}

func qualifiedName(alias, qualifier string) string {
	return alias + "." + qualifier + "." + NetworkName
}

func newAliasIndex(instances []client.ServiceInstance) aliasIndex {
	x := aliasIndex{named: map[scopedName][]client.ServiceInstance{}, scopes: map[string][]scope{}, services: map[string]bool{}, askers: map[netip.Addr]asker{}}
	for _, i := range instances {
		x.services[strings.ToLower(i.Service.Name)] = true
		c, ok := containerOf(i.Service)
		if !ok {
			continue
		}
		project := strings.ToLower(c.Project)
		x.askers[c.Addr] = asker{project: project, networks: []string{c.Network}}
		if c.Network != "" {
			c.Aliases = append(c.Aliases, c.Name)
		}
		names := map[string]bool{}
		for _, alias := range c.Aliases {
			if alias = strings.ToLower(alias); alias == "localhost" { // a popular host name, which must keep its meaning
				continue
			}
			names[alias] = true
			for _, qualifier := range []string{project, c.Network} {
				if qualifier != "" {
					names[qualifiedName(alias, qualifier)] = true
				}
			}
		}
		for name := range names {
			key := scopedName{c.Network, name}
			x.named[key] = append(x.named[key], i)
			if s := (scope{c.Network, project}); !slices.Contains(x.scopes[name], s) {
				x.scopes[name] = append(x.scopes[name], s)
			}
		}
	}
	return x
}

// cutNetwork splits NAME.NETWORK. The network is empty if the name has no dot.
func cutNetwork(name string) (short, network string) {
	short, network, _ = strings.CutLast(name, ".")
	return short, network
}

// scopesOf returns the scopes in which the name has a meaning, also as NAME.NETWORK.
func (x aliasIndex) scopesOf(name string) []scope {
	scopes := slices.Clip(x.scopes[name])
	short, network := cutNetwork(name)
	for _, s := range x.scopes[short] {
		if network != "" && s.network == network {
			scopes = append(scopes, s)
		}
	}
	return scopes
}

// qualifierOf returns the project or network in a name under .meshkv, and otherwise "".
func qualifierOf(name string) string {
	if scoped, ok := strings.CutSuffix(name, "."+NetworkName); ok {
		return scoped[strings.LastIndexByte(scoped, '.')+1:]
	}
	return ""
}

// preferredProject returns the project that a name spells out, or else that of the asker.
func (a asker) preferredProject(name string) string { return cmp.Or(qualifierOf(name), a.project) }

// ofProject returns the containers of a project that have the name on a network.
func (x aliasIndex) ofProject(name string, s scope) []client.ServiceInstance {
	return slices.DeleteFunc(slices.Clone(x.named[scopedName{s.network, name}]), func(i client.ServiceInstance) bool {
		return s.project == "" || strings.ToLower(i.Service.Meta[projectKey]) != s.project
	})
}

// lookup returns the containers that a name means to a. If no container has the name itself, it can be
// NAME.NETWORK, as in Docker's own DNS.
func (x aliasIndex) lookup(name string, a asker) []client.ServiceInstance {
	found := x.lookupExact(name, a)
	if short, network := cutNetwork(name); len(found) == 0 && network != "" && slices.Contains(a.networks, network) && !x.belongsToProject(name, a) {
		return x.lookupExact(short, asker{project: a.project, networks: []string{network}, created: a.created})
	}
	return found
}

// lookupExact returns a's containers with that name: those of the preferred project, or else,
// unless that project has a stopped one or a reservation, those with that alias, on the first of its networks that has any.
// On the shared network it returns none of the latter if a container or service has the name itself,
// so that a new project cannot divert its clients.
func (x aliasIndex) lookupExact(name string, a asker) []client.ServiceInstance {
	for _, network := range a.networks {
		if own := x.ofProject(name, scope{network, a.preferredProject(name)}); len(own) > 0 {
			return own
		}
	}
	if x.belongsToProject(name, a) {
		return nil
	}
	isService := x.services[name] && !strings.Contains(name, ".") // a service with a dot has no short name
	for _, network := range a.networks {
		if all := x.named[scopedName{network, name}]; len(all) > 0 && (network != "" || !isService) {
			return all
		}
	}
	return nil
}

// stoppedInProject reports whether a project claims the name, also as NAME.NETWORK, but runs no such container.
func (x aliasIndex) stoppedInProject(name string) bool {
	stopped := func(c claim) bool { return !c.expired() && !slices.Contains(x.scopes[c.Name], c.scope()) }
	short, network := cutNetwork(name)
	return slices.ContainsFunc(x.claims[name], stopped) ||
		network != "" && slices.ContainsFunc(x.claims[short], func(c claim) bool { return c.Network == network && stopped(c) })
}

// dependsOnAsker reports whether lookup can have different results for two containers on a network.
func (x aliasIndex) dependsOnAsker(name, network string) bool {
	if x.stoppedInProject(name) {
		return true
	}
	scopes := x.scopesOf(name)
	if len(scopes) != 1 {
		return len(scopes) > 1
	}
	return scopes[0].network != network || network == "" && x.services[name]
}

// lookupOnHost is lookup for a query from the host itself, which reaches the containers of every
// network on it, and asks on behalf of those that use podman's own resolver.
func (x aliasIndex) lookupOnHost(name string) []client.ServiceInstance {
	networks := []string{""}
	if qualifier := qualifierOf(name); qualifier != "" {
		networks = slices.Insert(networks, 0, qualifier)
	}
	return x.lookup(name, asker{networks: networks})
}

// projectsOf returns the distinct projects of the containers, sorted.
func projectsOf(instances []client.ServiceInstance) (projects []string) {
	for _, i := range instances {
		if project := i.Service.Meta[projectKey]; project != "" {
			projects = append(projects, project)
		}
	}
	slices.Sort(projects)
	return slices.Compact(projects)
}
