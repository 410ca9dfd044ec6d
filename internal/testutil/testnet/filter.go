package testnet

import "slices"

// A Filter is a fault that can be removed independently of all others, and that counts
// its effect.
type Filter struct {
	network *Network
	stops   func(r Route, size int) bool
	hits    int // protected by network.mu
}

// AddFilter stops the traffic between different hosts for which stops returns true, as
// Block does. The route names both hosts and one kind of traffic, and size is the length
// of the packet or write. stops is called with the network locked.
func (n *Network) AddFilter(stops func(r Route, size int) bool) *Filter {
	f := &Filter{network: n, stops: stops}
	n.change(func() { n.filters = append(n.filters, f) })
	return f
}

// Remove ends the fault. It may be called more than once.
func (f *Filter) Remove() {
	n := f.network
	n.change(func() { n.filters = slices.DeleteFunc(n.filters, func(other *Filter) bool { return other == f }) })
}

// Hits returns how often the filter has dropped a packet, or held up a dial or a stream.
func (f *Filter) Hits() int {
	f.network.mu.Lock()
	defer f.network.mu.Unlock()
	return f.hits
}

// filtered reports whether a filter stops size bytes along f. n.mu must be held.
func (n *Network) filtered(f flow, size int) (stopped bool) {
	if f.from == f.to {
		return false
	}
	for _, filter := range n.filters {
		if filter.stops(Route{f.from.name, f.to.name, f.traffic}, size) {
			filter.hits++
			stopped = true
		}
	}
	return stopped
}
