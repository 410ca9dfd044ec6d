package testnet

import (
	"slices"
	"time"
)

// Traffic is a set of kinds of traffic.
type Traffic uint8

// The kinds of traffic. A dial needs Requests to the acceptor and Replies from
// it, so blocking Requests to a host puts that host behind a firewall through
// which it can still dial out.
const (
	Packets  Traffic = 1 << iota // UDP
	Requests                     // TCP, written by the end that dialed
	Replies                      // TCP, written by the end that accepted

	Streams = Requests | Replies
)

// A Route selects traffic in one direction. An empty From or To matches every
// host, and zero Traffic matches every kind, so the zero Route matches
// everything. No route matches the traffic of a host to itself. Where the routes
// of several settings overlap, the latest setting wins.
type Route struct {
	From, To string // host names
	Traffic  Traffic
}

// A flow is one kind of traffic from one host to another.
type flow struct {
	from, to *Host
	traffic  Traffic
}

func (f flow) is(from, to string, traffic Traffic) bool {
	return f.from.name == from && f.to.name == to && f.traffic == traffic
}

// arrival returns when data that is written now arrives. The network's mutex must be held.
func (f flow) arrival() time.Time { return f.from.nextRun().Add(f.from.network.delay.get(f)) }

func (r Route) matches(f flow) bool {
	return f.from != f.to &&
		(r.From == "" || r.From == f.from.name) &&
		(r.To == "" || r.To == f.to.name) &&
		(r.Traffic == 0 || r.Traffic&f.traffic != 0)
}

// rules holds the values of one setting by route, oldest first.
type rules[T any] []rule[T]

type rule[T any] struct {
	route Route
	value T
}

func (rs *rules[T]) set(r Route, value T) {
	*rs = slices.DeleteFunc(*rs, func(old rule[T]) bool { return old.route == r })
	*rs = append(*rs, rule[T]{r, value})
}

// get returns the value of the latest rule that matches f, or the zero value.
func (rs rules[T]) get(f flow) (value T) {
	for _, r := range slices.Backward(rs) {
		if r.route.matches(f) {
			return r.value
		}
	}
	return value
}
