package containernet

import (
	"cmp"
	"context"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/internal/base/wait"
)

// maxNamesSize bounds the bytes of Host.Names, so that a record stays well below the limit for a value.
const maxNamesSize = 24 << 10

// NetworkNames holds the names, aliases and host names of a host's containers, by network and then by Compose
// project. Both keys are as in Container. Unlike the service catalog, it includes the containers that are stopped or
// have never run, so that no resolver forwards their names, or answers them with the containers of another project.
type NetworkNames map[string]map[string][]string

// Add appends names to those of a project on a network.
func (n NetworkNames) Add(network, project string, names ...string) {
	if n[network] == nil {
		n[network] = map[string][]string{}
	}
	n[network][project] = append(n[network][project], names...)
}

// announced returns the distinct names that resolvers need, in lower case, and how many of them exceed
// maxNamesSize. It omits the longest, which are mostly those that an engine has generated.
func (n NetworkNames) announced() (announced NetworkNames, omitted int) {
	type entry struct {
		name string
		scope
	}
	entries := map[entry]bool{}
	for network, projects := range n {
		for project, names := range projects {
			for _, name := range names {
				name = strings.ToLower(name)
				if project != "" && isChosenName(name) || network != "" && isShortName(name) {
					entries[entry{name, scope{network, strings.ToLower(project)}}] = true
				}
			}
		}
	}
	shortestFirst := slices.SortedFunc(maps.Keys(entries), func(a, b entry) int {
		return cmp.Or(len(a.name)-len(b.name), cmp.Compare(a.name, b.name), cmp.Compare(a.network, b.network), cmp.Compare(a.project, b.project))
	})
	announced, size := NetworkNames{}, 0
	for i, e := range shortestFirst {
		if announced[e.network][e.project] == nil {
			size += len(e.network) + len(e.project) + len(`"":{"":[]},`)
		}
		size += len(e.name) + len(`"",`)
		if size > maxNamesSize {
			return announced, len(shortestFirst) - i
		}
		announced.Add(e.network, e.project, e.name)
	}
	return announced, 0
}

// nameOwners holds, for each name that a host announces, the distinct scopes that have a container
// with that name, whether it runs or not. A map is never modified.
type nameOwners map[string][]scope

func ownersOf(hosts ...Host) nameOwners {
	owners := nameOwners{}
	for _, h := range hosts {
		for network, projects := range h.Names {
			for project, names := range projects {
				for _, name := range names {
					if s := (scope{network, project}); !slices.Contains(owners[name], s) {
						owners[name] = append(owners[name], s)
					}
				}
			}
		}
	}
	return owners
}

// onNetwork reports whether a container on the network has the name.
func (o nameOwners) onNetwork(name, network string) bool {
	return slices.ContainsFunc(o[name], func(s scope) bool { return s.network == network })
}

// updateOwners passes the names of this host and its peers to the resolver. d.mu must be held.
func (d *daemon) updateOwners() {
	d.askers.names.noteHosts(append(peersOf(d.state.Host, d.admitted), Host{Names: d.currentNames()})...)
}

// currentNames returns the value for Host.Names: that of the previous run, until the runtime has answered. d.mu must be held.
func (d *daemon) currentNames() NetworkNames {
	if d.names != nil {
		return d.names
	}
	for _, h := range d.admitted {
		if h.Name == d.state.Host.Name {
			return h.Names
		}
	}
	return nil
}

// listNames reads the names from the runtime, and announces them if they have changed.
func (d *daemon) listNames(ctx context.Context) (err error) {
	if _, answered := d.askers.listed(); !answered { // listContainers reports that, and wakes this task again
		return nil
	}
	defer func() { d.report(ctx, "container names", err) }()
	all, err := d.Runtime.Names(ctx, d.self().Segments())
	if err != nil {
		return err
	}
	names, omitted := all.announced()
	d.mu.Lock()
	changed := !reflect.DeepEqual(d.names, names)
	if changed {
		d.names = names
		d.updateOwners()
	}
	d.mu.Unlock()
	if !changed {
		return nil
	}
	if omitted > 0 {
		d.Logger.Warn("too many container names to announce; remove stopped containers, or their names may resolve to other containers or machines", "omitted", omitted)
	}
	wait.Notify(d.announcement)
	return nil
}
