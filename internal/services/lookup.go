package services

import (
	"context"
	"net/netip"
	"strings"

	"github.com/meshkv/meshkv/client"
)

// A Lookup reads the service catalog from memory, as a DNS server needs to. It never blocks.
// Names may have any case, and the results are shared and must not be modified. An error
// matches client.ErrDenied, or says why the catalog is not available yet.
type Lookup interface {
	// Instances returns the instances of a service, whatever their status.
	Instances(service string) ([]client.ServiceInstance, error)
	// Node returns a node, and whether it exists.
	Node(name string) (client.ServiceNode, bool, error)
	// ByAddress returns the nodes that have the address, and the instances that have it
	// as their own address.
	ByAddress(netip.Addr) ([]client.ServiceNode, []client.ServiceInstance, error)
	// Below returns the lower-case names of the services and nodes that end in a dot and
	// the given name.
	Below(name string) (services, nodes []string)
}

// Lookup returns a Lookup of all services. The first call makes the node build its view, and
// waits for that if the node may already have reported that it is ready.
func (c *Catalog) Lookup() Lookup {
	if c.activate() && c.everSynced.Load() {
		_ = c.awaitView(context.Background()) // a closed catalog's Lookup fails by itself
	}
	return viewLookup{c.view}
}

type viewLookup struct{ view *view }

func (l viewLookup) Instances(service string) ([]client.ServiceInstance, error) {
	r, err := l.view.read(topicID{serviceKind, strings.ToLower(service)})
	if err != nil {
		return nil, err
	}
	return r.Instances, nil
}

func (l viewLookup) Node(name string) (client.ServiceNode, bool, error) {
	v := l.view
	v.mu.RLock()
	defer v.mu.RUnlock()
	if n := v.nodes[v.spelling[strings.ToLower(name)]]; n != nil && v.notReady == nil {
		return n.reported, true, nil
	}
	return client.ServiceNode{}, false, v.notReady
}

func (l viewLookup) ByAddress(addr netip.Addr) ([]client.ServiceNode, []client.ServiceInstance, error) {
	r, err := l.view.read(topicID{kind: allKind})
	if err != nil {
		return nil, nil, err
	}
	return r.indexed().ByAddress(addr)
}

func (l viewLookup) Below(name string) (services, nodes []string) {
	l.view.mu.RLock()
	defer l.view.mu.RUnlock()
	return keysBelow(l.view.names, name), keysBelow(l.view.spelling, name)
}

func keysBelow[V any](m map[string]V, name string) (keys []string) {
	suffix := "." + strings.ToLower(name)
	for key := range m {
		if strings.HasSuffix(key, suffix) {
			keys = append(keys, key)
		}
	}
	return keys
}

// A Snapshot is a Lookup on the result of one query. Its methods never fail.
type Snapshot struct {
	services           map[string][]client.ServiceInstance // by lower-case name
	nodes              map[string]client.ServiceNode       // by lower-case name
	nodesByAddress     map[netip.Addr][]client.ServiceNode
	instancesByAddress map[netip.Addr][]client.ServiceInstance
}

// NewSnapshot indexes a result of [client.ServiceCatalog.Instances].
func NewSnapshot(all client.ServiceResult) *Snapshot {
	s := &Snapshot{
		services: make(map[string][]client.ServiceInstance), nodes: make(map[string]client.ServiceNode),
		nodesByAddress: make(map[netip.Addr][]client.ServiceNode), instancesByAddress: make(map[netip.Addr][]client.ServiceInstance),
	}
	for _, n := range all.Nodes {
		s.nodes[strings.ToLower(n.Name)] = n
		if ip, err := netip.ParseAddr(n.Address); err == nil {
			s.nodesByAddress[ip.Unmap()] = append(s.nodesByAddress[ip.Unmap()], n)
		}
	}
	for _, i := range all.Instances {
		name := strings.ToLower(i.Service.Name)
		s.services[name] = append(s.services[name], i)
		if ip, err := netip.ParseAddr(i.Service.Address); err == nil {
			s.instancesByAddress[ip.Unmap()] = append(s.instancesByAddress[ip.Unmap()], i)
		}
	}
	return s
}

// Instances implements Lookup.
func (s *Snapshot) Instances(service string) ([]client.ServiceInstance, error) {
	return s.services[strings.ToLower(service)], nil
}

// Node implements Lookup.
func (s *Snapshot) Node(name string) (client.ServiceNode, bool, error) {
	n, ok := s.nodes[strings.ToLower(name)]
	return n, ok, nil
}

// ByAddress implements Lookup.
func (s *Snapshot) ByAddress(addr netip.Addr) ([]client.ServiceNode, []client.ServiceInstance, error) {
	return s.nodesByAddress[addr.Unmap()], s.instancesByAddress[addr.Unmap()], nil
}

// Below implements Lookup.
func (s *Snapshot) Below(name string) (services, nodes []string) {
	return keysBelow(s.services, name), keysBelow(s.nodes, name)
}
