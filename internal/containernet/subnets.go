package containernet

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
)

const (
	networkKey = "network" // holds the Network in SubnetsKeyspace
	poolName   = "subnets" // integers are IPv4 addresses, and labels are host names

	// releaseTimeout limits Release. It is half of a client's default timeout.
	releaseTimeout = 5 * time.Second
)

// ErrNoNetwork means that [Init] has not been called. It matches client.ErrNotFound.
var ErrNoNetwork = fmt.Errorf("%w: the cluster has no container network; create one with 'meshkv net init 10.42.0.0/16'", client.ErrNotFound)

// errRaced means that another host allocated the chosen subnet first.
var errRaced = errors.New("another host allocated the subnet first")

// Init creates the network. It is idempotent, and needs a quorum. Init replaces a
// network with other settings only if no host has a subnet. It fails if an application
// already uses the keys that the network needs.
func Init(ctx context.Context, c client.Cluster, n Network) error {
	if err := n.Validate(); err != nil {
		return err
	}
	hosts, foreign, err := listRecords(ctx, c)
	if err != nil {
		return err
	}
	if foreign != "" {
		return fmt.Errorf("%w: the network needs the prefix %s/%s for itself, but the key %q there holds other data; move such keys elsewhere",
			client.ErrConflict, HostsKeyspace, hostPrefix, foreign)
	}
	for _, spec := range []client.KeyspaceSpec{{Name: HostsKeyspace, Mode: client.EventualMode}, {Name: SubnetsKeyspace, Mode: client.StrongMode}} {
		if err := c.CreateKeyspace(ctx, spec); err != nil {
			return fmt.Errorf("create keyspace %s: %w", spec.Name, err)
		}
	}
	inUse := func(old Network) error {
		return fmt.Errorf("%w: hosts already use the network %v (/%d subnets, VNI %d, port %d); to change it, first run 'meshkv net leave' on every host",
			client.ErrConflict, old.Range, old.SubnetBits, old.VNI, old.Port)
	}
	if i := slices.IndexFunc(hosts, func(h Host) bool { return h.Network != n }); i >= 0 {
		return inUse(hosts[i].Network)
	}
	put := client.PutOptions{IfAbsent: true}
	switch old, err := readPool(ctx, c); {
	case errors.Is(err, ErrNoNetwork):
	case err != nil:
		return err
	case old.network != n && len(old.blocks) > 0:
		return inUse(old.network)
	default:
		put = client.PutOptions{IfVersion: old.version}
	}
	strong, err := c.Strong(ctx, SubnetsKeyspace)
	if err != nil {
		return err
	}
	// The pool spans all of IPv4, and hosts request exact blocks of the range. The key is
	// thus the only definition of the network, and an interrupted Init changes nothing.
	if err := strong.Allocator(poolName).Define(ctx, 0, 1<<32-1); err != nil {
		return fmt.Errorf("create the pool of subnets: %w", err)
	}
	value, err := json.Marshal(n)
	if err == nil {
		_, err = strong.Put(ctx, networkKey, value, &put)
	}
	return err
}

// A pool is a snapshot of the strong keyspace.
type pool struct {
	client.Allocator
	network Network
	version client.Version // of networkKey
	blocks  []client.Allocation
}

// readPool reads the network and its allocations. It needs a quorum.
func readPool(ctx context.Context, c client.Cluster) (*pool, error) {
	strong, err := c.Strong(ctx, SubnetsKeyspace)
	var e client.Entry
	if err == nil {
		e, err = strong.Get(ctx, networkKey, nil)
	}
	if errors.Is(err, client.ErrNotFound) || errors.Is(err, client.ErrNeedsStrong) {
		return nil, ErrNoNetwork
	} else if err != nil {
		return nil, fmt.Errorf("read the network: %w", err)
	}
	p := &pool{Allocator: strong.Allocator(poolName), version: e.Version}
	if json.Unmarshal(e.Value, &p.network) != nil || p.network.Validate() != nil {
		return nil, fmt.Errorf("%s/%s does not describe a network; move the key elsewhere, and repeat 'meshkv net init'", SubnetsKeyspace, networkKey)
	}
	if p.blocks, err = p.List(ctx); err != nil {
		return nil, fmt.Errorf("list subnets: %w", err)
	}
	return p, nil
}

// choose returns the subnet that the named host should use. That is the subnet that it
// already has, if it lost its state or never saw the reply to its allocation. Otherwise
// it is the lowest subnet that is neither allocated nor announced. Announcements count
// because a pool that was restored from a backup lacks later allocations.
func (p *pool) choose(name string, hosts []Host) (netip.Prefix, error) {
	taken := map[uint64]bool{}
	var own []uint64
	for _, h := range hosts {
		if h.Name == name && h.Network == p.network {
			own = append(own, firstOf(h.Subnet))
		} else {
			taken[firstOf(h.Subnet)] = true
		}
	}
	for _, b := range p.blocks {
		if b.Label == name {
			own = append(own, b.First)
		} else {
			taken[b.First] = true
		}
	}
	for _, first := range own {
		if !taken[first] {
			return p.network.subnetAt(first), nil
		}
	}
	for i := range uint64(p.network.Capacity()) {
		if first := firstOf(p.network.Range) + i*p.network.subnetSize(); !taken[first] {
			return p.network.subnetAt(first), nil
		}
	}
	return netip.Prefix{}, fmt.Errorf("%w: all %d subnets of %v are in use; 'meshkv force-leave' frees those of hosts that are gone. "+
		"For more hosts, run 'meshkv net leave' on every host, and then 'meshkv net init' with a larger range or more --subnet-bits",
		client.ErrPoolExhausted, p.network.Capacity(), p.network.Range)
}

// claim makes sure that h.Subnet is allocated to h, and returns the allocation token.
// h.Token is the token of an earlier allocation, or 0. If another host has a newer
// allocation, the error is an *evictedError.
func (p *pool) claim(ctx context.Context, h Host) (uint64, error) {
	first := firstOf(h.Subnet)
	if i := slices.IndexFunc(p.blocks, func(b client.Allocation) bool { return b.First == first }); i >= 0 {
		b := p.blocks[i]
		switch {
		case b.Label == h.Name:
			return max(h.Token, uint64(b.Token)), nil
		case uint64(b.Token) > h.Token:
			return 0, evictedBy(h, Host{Name: b.Label, Subnet: h.Subnet})
		}
		// A restore has brought back the allocation of an earlier owner.
		if err := p.free(ctx, b); err != nil {
			return 0, err
		}
	}
	b, err := p.Allocate(ctx, &client.AllocateOptions{At: first, Exact: true, Size: p.network.subnetSize(), Label: h.Name})
	if errors.Is(err, client.ErrPoolExhausted) {
		return 0, errRaced
	} else if err != nil {
		return 0, fmt.Errorf("allocate %v: %w", h.Subnet, err)
	}
	return max(h.Token, uint64(b.Token)), nil
}

// free frees a block, unless it has been freed since the snapshot.
func (p *pool) free(ctx context.Context, b client.Allocation) error {
	if err := p.Free(ctx, b.First, b.Token); err != nil && !errors.Is(err, client.ErrNotHeld) {
		return fmt.Errorf("free %v: %w", p.network.subnetAt(b.First), err)
	}
	return nil
}

// Release takes a host that force-leave has removed out of the network, and reports whether
// the host had a subnet. It implements node.Config.AfterForceLeave. If the host has announced
// a subnet and there is no quorum, Release fails and changes nothing.
//
// A host that returns reclaims its subnet, unless another host has received it.
func Release(ctx context.Context, c client.Cluster, name string) (owned bool, err error) {
	timeout := releaseTimeout
	if deadline, ok := ctx.Deadline(); ok { // the caller must still learn that the member was removed
		timeout = min(timeout, time.Until(deadline)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if owned, err = ownsSubnet(ctx, c, name); owned {
		err = remove(ctx, c, name)
	}
	if err != nil {
		return owned, fmt.Errorf("the node is no longer a member, but its container subnet, if any, was not freed; repeat force-leave later: %w", err)
	}
	return owned, nil
}

// ownsSubnet reports whether the named host has a subnet. It needs no quorum; but with one,
// it also finds a host that died between allocating and announcing its subnet.
func ownsSubnet(ctx context.Context, c client.Cluster, name string) (bool, error) {
	// In a cluster without a network, force-leave must not depend on any other node.
	keyspaces, err := c.Keyspaces(ctx)
	if !slices.ContainsFunc(keyspaces, func(k client.KeyspaceInfo) bool { return k.Name == SubnetsKeyspace }) {
		return false, err
	}
	hosts, err := Hosts(ctx, c)
	if err != nil {
		return false, err
	}
	if slices.ContainsFunc(hosts, func(h Host) bool { return h.Name == name }) {
		return true, nil
	}
	ctx, cancel := context.WithTimeout(ctx, optionalReadTimeout)
	defer cancel()
	p, err := readPool(ctx, c)
	return err == nil && slices.ContainsFunc(p.blocks, func(b client.Allocation) bool { return b.Label == name }), nil
}

// remove frees the subnet of the named host, and deletes its record, which removes the
// routes to it. Without a quorum it fails and changes nothing.
func remove(ctx context.Context, c client.Cluster, name string) error {
	p, err := readPool(ctx, c)
	if errors.Is(err, ErrNoNetwork) {
		p = &pool{}
	} else if err != nil {
		return err
	}
	// Delete the record last. A live host reacts to the deletion by checking the pool,
	// so it then reclaims its subnet at once instead of after confirmInterval.
	for _, b := range p.blocks {
		if b.Label == name {
			if err := p.free(ctx, b); err != nil {
				return err
			}
		}
	}
	return withdraw(ctx, c, name)
}

// withdraw deletes the record of the named host.
func withdraw(ctx context.Context, c client.Cluster, name string) error {
	ks, err := c.Keyspace(ctx, HostsKeyspace)
	if err == nil {
		_, err = ks.Delete(ctx, hostPrefix+name, nil)
	}
	if err != nil {
		return fmt.Errorf("withdraw the routes to %s: %w", name, err)
	}
	return nil
}
