package containernet

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/internal/base/wait"
)

// maxNamesSize bounds the bytes of Host.Names, so that a record stays well below the limit for a value.
const maxNamesSize = 24 << 10

// NetworkNames holds the names, aliases and host names of a host's containers, by named network. Unlike the service
// catalog, it includes the containers that are stopped or have never run, so that no resolver forwards their names.
type NetworkNames map[string][]string

// short returns the distinct short names, in lower case and sorted, and how many of them exceed maxNamesSize.
func (n NetworkNames) short() (short NetworkNames, omitted int) {
	short, size := NetworkNames{}, 0
	for _, network := range slices.Sorted(maps.Keys(n)) {
		names := map[string]bool{}
		for _, name := range n[network] {
			if name = strings.ToLower(name); isShortName(name) {
				names[name] = true
			}
		}
		for _, name := range slices.Sorted(maps.Keys(names)) {
			if size += len(name) + len(`"",`); size > maxNamesSize {
				omitted++
			} else {
				short[network] = append(short[network], name)
			}
		}
	}
	return short, omitted
}

// hasName reports whether h or one of its peers has a container with that short name on the network.
func (h Host) hasName(name, network string) bool {
	has := func(h Host) bool {
		_, found := slices.BinarySearch(h.Names[network], name)
		return found
	}
	return has(h) || slices.ContainsFunc(h.admitted, has)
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
	var networks []string
	for _, b := range d.self().Named.Networks {
		networks = append(networks, b.Name)
	}
	var all NetworkNames
	if len(networks) > 0 {
		if all, err = d.Runtime.Names(ctx, networks); err != nil {
			return err
		}
	}
	names, omitted := all.short()
	d.mu.Lock()
	changed := d.names == nil || !maps.EqualFunc(d.names, names, slices.Equal)
	d.names = names
	d.mu.Unlock()
	if !changed {
		return nil
	}
	if omitted > 0 {
		d.Logger.Warn("too many container names to announce; remove stopped containers, or DNS queries for them may be forwarded", "omitted", omitted)
	}
	wait.Notify(d.announcement)
	return nil
}
