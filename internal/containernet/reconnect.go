package containernet

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
)

// Docker lets a network be removed while stopped containers refer to its ID, as "docker network prune"
// does. Those containers are stranded: they cannot start, even if a new network has the same name.
// The daemon remembers its networks, so that it reconnects only their containers, and not those of
// a network that the user once had under that name.
const (
	// ownNetworksFile holds the storedOwnNetworks in the state directory.
	ownNetworksFile   = "networks.json"
	ownNetworksFormat = 1
	// maxOwnNetworks is the count above which the daemon forgets the removed networks without containers.
	maxOwnNetworks = 256
)

// An OwnNetwork is a network that meshkv has created in Docker.
type OwnNetwork struct {
	ID     string       `json:"id"`
	Name   string       `json:"name"`
	Subnet netip.Prefix `json:"subnet"`
}

type storedOwnNetworks struct {
	Format   int          `json:"format"`
	Networks []OwnNetwork `json:"networks"`
}

// neededBy reports whether c refers to the ID of n or, if it has no ID, to an address of n.
func (n OwnNetwork) neededBy(c StoppedContainer) bool {
	return c.Network == n.Name && (c.NetworkID == n.ID || c.NetworkID == "" && n.Subnet.Contains(c.FixedAddr))
}

// loadOwnNetworks reads the networks that earlier runs have seen.
func (d *daemon) loadOwnNetworks() {
	var stored storedOwnNetworks
	if err := readJSON(filepath.Join(d.Dir, ownNetworksFile), ownNetworksFormat, &stored); err != nil {
		d.Logger.Warn("cannot read the IDs of earlier networks; their stopped containers will not be reconnected", "err", err)
	}
	d.ownNetworks = stored.Networks
}

// rememberNetworks adds the networks of an inventory to d.ownNetworks, and saves them.
func (d *daemon) rememberNetworks(v Inventory) {
	added := slices.DeleteFunc(slices.Clone(v.Own), func(n OwnNetwork) bool { return slices.Contains(d.ownNetworks, n) })
	if len(added) == 0 {
		return
	}
	if d.ownNetworks = append(d.ownNetworks, added...); len(d.ownNetworks) > maxOwnNetworks {
		d.ownNetworks = slices.DeleteFunc(d.ownNetworks, func(n OwnNetwork) bool {
			return !slices.Contains(v.Own, n) && !slices.ContainsFunc(v.Stopped, n.neededBy)
		})
	}
	if err := writeJSON(filepath.Join(d.Dir, ownNetworksFile), storedOwnNetworks{ownNetworksFormat, d.ownNetworks}); err != nil {
		d.Logger.Warn("cannot save the IDs of the networks; after a restart, their stopped containers may not be reconnected", "err", err)
	}
}

// reconnectStranded connects the stranded containers of s to the name of s. The daemon calls it before
// it creates a network, so that the containers can start as soon as the network exists.
func (d *daemon) reconnectStranded(ctx context.Context, s Segment, v Inventory) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	var err error
	for _, c := range v.Stopped {
		if c.Network != s.Name {
			continue
		}
		i := slices.IndexFunc(d.ownNetworks, func(n OwnNetwork) bool { return n.neededBy(c) && !slices.Contains(v.Own, n) })
		if i >= 0 {
			err = errors.Join(err, d.reconnect(ctx, c, d.ownNetworks[i].Subnet, s.Subnet))
		} else {
			d.warnIfUnknown(c)
		}
	}
	if err == nil {
		delete(d.reconnectFailed, s.Name)
	} else if !d.reconnectFailed[s.Name] {
		d.reconnectFailed[s.Name] = true
		d.Logger.Warn("cannot reconnect stopped containers; recreate them", "network", s.Name, "err", err)
	}
}

// warnIfUnknown logs once that c needs a network that the daemon has never seen. That may have been
// the user's, or one of version 0.5, which stored no IDs.
func (d *daemon) warnIfUnknown(c StoppedContainer) {
	if c.NetworkID == "" || c.OnSwarm || d.unknownLogged[c] || slices.ContainsFunc(d.ownNetworks, func(n OwnNetwork) bool { return n.neededBy(c) }) {
		return
	}
	d.unknownLogged[c] = true
	d.Logger.Warn("a stopped container needs a removed network that may not have been meshkv's; recreate the container, or connect it with its former --alias and --ip",
		"name", c.Name, "command", "docker network connect "+c.Network+" "+c.Name)
}

// reconnect moves c from a removed network to its successor. A fixed address keeps its offset in the subnet.
func (d *daemon) reconnect(ctx context.Context, c StoppedContainer, from, to netip.Prefix) error {
	old := c.FixedAddr
	if from.Contains(old) && from.Bits() == to.Bits() {
		offset := firstOf(netip.PrefixFrom(old, 32)) - firstOf(from)
		c.FixedAddr = prefixAt(firstOf(to)+offset, 32).Addr()
	}
	if c.NetworkID == "" && c.FixedAddr == old {
		return nil
	}
	if err := d.Runtime.Reconnect(ctx, c); err != nil {
		return fmt.Errorf("%s: %w", c.Name, err)
	}
	d.Logger.Info("reconnected a stopped container", "name", c.Name, "network", c.Network)
	if c.FixedAddr != old {
		d.Logger.Warn("changed the fixed address of a stopped container, because its network has a new subnet", "name", c.Name, "old", old, "new", c.FixedAddr)
	}
	return nil
}
