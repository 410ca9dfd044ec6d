package testnet

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"time"
)

// A Service is a DNS name that resolves to a changing set of hosts, like a headless Service of
// Kubernetes. A partition does not affect it. It is safe for concurrent use.
type Service struct {
	network *Network
	name    string

	// Protected by network.mu.
	lag     time.Duration
	listed  []*Host
	pending []listing // oldest first
}

// A listing is a change of a Service that lookups do not show yet.
type listing struct {
	host    *Host
	listed  bool
	visible time.Time
}

// Service returns the service with the given name. A new one has no hosts.
func (n *Network) Service(name string) *Service {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.services[name] == nil {
		n.services[name] = &Service{network: n, name: name}
	}
	return n.services[name]
}

// SetLag sets how long later changes take to appear in lookups. Changes never overtake each other.
func (s *Service) SetLag(lag time.Duration) {
	s.network.mu.Lock()
	defer s.network.mu.Unlock()
	s.lag = lag
}

// Add lists the address of h.
func (s *Service) Add(h *Host) { s.change(h, true) }

// Remove undoes Add. The address remains listed if a [Host.Successor] of h was added.
func (s *Service) Remove(h *Host) { s.change(h, false) }

func (s *Service) change(h *Host, listed bool) {
	s.network.mu.Lock()
	defer s.network.mu.Unlock()
	s.pending = append(s.pending, listing{h, listed, time.Now().Add(s.lag)})
}

// lookup returns the addresses that the host from sees. network.mu must be held.
func (s *Service) lookup(ctx context.Context, from *Host) ([]netip.Addr, error) {
	for from.paused {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		s.network.awaitChange(ctx, nil)
	}
	if from.killed {
		return nil, syscall.ENETDOWN
	}
	for len(s.pending) > 0 && expired(s.pending[0].visible) {
		next := s.pending[0]
		s.pending = s.pending[1:]
		s.listed = slices.DeleteFunc(s.listed, func(h *Host) bool { return h == next.host })
		if next.listed {
			s.listed = append(s.listed, next.host)
		}
	}
	var ips []netip.Addr
	for _, h := range s.listed {
		if !slices.Contains(ips, h.ip) {
			ips = append(ips, h.ip)
		}
	}
	if len(ips) == 0 {
		return nil, &net.DNSError{Err: "no such host", Name: s.name, IsNotFound: true}
	}
	return ips, nil
}
