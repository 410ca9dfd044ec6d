package overlay

import (
	"context"
	"errors"
	"fmt"
	"net/netip"

	"github.com/meshkv/meshkv/client"
)

// An announcer maintains an agent's lease, and publishes the host and its endpoints
// under that lease. Only the goroutine that calls run may access it.
type announcer struct {
	agent            *Agent
	nodes, endpoints client.Keyspace
	ipam             IPAM

	lease *Lease
	moved map[netip.Addr]uint64    // fencing token of each /32 claim made under the current lease
	local map[string]localEndpoint // the endpoints on this host, by key
}

// A localEndpoint is an endpoint that runs on this host.
type localEndpoint struct {
	Endpoint
	moved bool // its address has or had a /32 claim, rather than being in the host's /24
}

// submit runs f on the announcer's goroutine and returns its result. It blocks while
// the host has no lease.
func (a *Agent) submit(ctx context.Context, f func(*announcer) error) error {
	done := make(chan error, 1)
	select {
	case a.requests <- func(an *announcer) { done <- f(an) }:
		return <-done
	case <-ctx.Done():
		return ctx.Err()
	case <-a.done:
		return client.ErrClosed
	}
}

// Claim takes over the address ip from any other host, for a container that moves here.
// Call Attach afterward to announce the container. Claim blocks while the host has no
// lease.
func (a *Agent) Claim(ctx context.Context, ip netip.Addr) (c Claim, err error) {
	err = a.submit(ctx, func(an *announcer) (err error) {
		c, err = an.claim(ctx, ip)
		return err
	})
	return c, err
}

// Attach announces an endpoint on this host, after filling in its Node and Token. It
// returns ErrNotOwner if the host does not own the address, and blocks while the host
// has no lease.
func (a *Agent) Attach(ctx context.Context, p Endpoint) error {
	p.Node = a.cfg.Node.Name
	return a.submit(ctx, func(an *announcer) error { return an.attach(ctx, p) })
}

// Detach withdraws the endpoint whose [Endpoint.Key] is key.
func (a *Agent) Detach(ctx context.Context, key string) error {
	return a.submit(ctx, func(an *announcer) error {
		delete(an.local, key)
		_, err := an.endpoints.Delete(ctx, key, nil)
		return err
	})
}

// run leases a /24 and announces the host and its endpoints. It starts over whenever
// the lease is lost, until ctx is done.
func (an *announcer) run(ctx context.Context) {
	log := an.agent.log
	var former Claim
	var retry retryDelay
	for {
		lease, err := an.ipam.Take(ctx, former)
		if err == nil {
			log.Info("leased", "subnet", lease.Prefix, "token", lease.Token, "former", former.Prefix)
			former, retry = lease.Claim, 0
			err = an.serve(ctx, lease)
			an.agent.updateReport(func(r *Report) { r.Lease = Claim{} })
			if err := cleanUp(ctx, lease.End); err != nil {
				log.Warn("cannot release lease; it will expire with its TTL", "err", err)
			}
		}
		if ctx.Err() != nil {
			return
		}
		log.Warn("no lease; retrying", "err", err)
		if retry.sleep(ctx) != nil {
			return
		}
	}
}

// serve announces the host under lease and executes requests until the lease is lost.
//
// The announcements outlive the lease. Hosts that see the lease expire reject them, and
// hosts without a quorum do not see it expire, so the minority side of a partition
// keeps forwarding.
func (an *announcer) serve(ctx context.Context, lease *Lease) error {
	an.lease, an.moved = lease, map[netip.Addr]uint64{}
	if err := an.announce(ctx); err != nil {
		return err
	}
	an.agent.updateReport(func(r *Report) {
		r.Lease = lease.Claim
		r.Leases++
	})
	for {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-lease.Lost():
			return client.ErrSessionLost
		case f := <-an.agent.requests:
			f(an)
		}
	}
}

// announce publishes the host and its endpoints under the current lease. It drops any
// endpoint whose address another host has taken over.
func (an *announcer) announce(ctx context.Context) error {
	n := an.agent.cfg.Node
	n.Subnet, n.Token = an.lease.Prefix, an.lease.Token
	key, value, err := n.Encode()
	if err != nil {
		return err
	}
	if err := putEphemeral(ctx, an.nodes, key, value); err != nil {
		return fmt.Errorf("publish host: %w", err)
	}
	for key, r := range an.local {
		err := an.reclaim(ctx, r)
		if err == nil {
			err = an.attach(ctx, r.Endpoint)
		}
		if errors.Is(err, ErrNotOwner) {
			delete(an.local, key)
			an.agent.log.Warn("endpoint lost its address", "endpoint", r.Name, "err", err)
			an.agent.updateReport(func(r *Report) { r.Dropped++ })
			_, err = an.endpoints.Delete(ctx, key, nil)
		}
		if err != nil {
			return fmt.Errorf("publish endpoint: %w", err)
		}
	}
	return nil
}

// reclaim claims the address of an endpoint from a previous lease, if it lies outside
// the current /24. It returns ErrNotOwner if another host has claimed the address since
// or, for an address from this host's previous /24, has leased that /24.
func (an *announcer) reclaim(ctx context.Context, r localEndpoint) error {
	if an.lease.Prefix.Contains(r.IP) {
		return nil
	}
	conditions := []client.Compare{absent(hostPrefix(r.IP))}
	if !r.moved {
		conditions = append(conditions, absent(block(r.IP)))
	} else if err := an.ipam.release(ctx, Claim{hostPrefix(r.IP), r.Node, r.Token}); err != nil {
		return err
	}
	_, err := an.claim(ctx, r.IP, conditions...)
	return err
}

func (an *announcer) claim(ctx context.Context, ip netip.Addr, conditions ...client.Compare) (Claim, error) {
	c, err := an.ipam.Move(ctx, an.lease, ip, conditions...)
	if err == nil {
		an.moved[ip] = c.Token
	}
	return c, err
}

// attach publishes an endpoint with the fencing token of the claim that covers its
// address.
func (an *announcer) attach(ctx context.Context, p Endpoint) error {
	token, moved := an.moved[p.IP]
	owner := Claim{hostPrefix(p.IP), p.Node, token}
	if !moved {
		owner = an.lease.Claim
	}
	if !owner.Prefix.Contains(p.IP) || an.agent.superseded(owner, p.IP) {
		return fmt.Errorf("%w: %v", ErrNotOwner, p.IP)
	}
	p.Token = owner.Token
	key, value, err := p.Encode()
	if err != nil {
		return err
	}
	an.local[key] = localEndpoint{p, moved}
	return putEphemeral(ctx, an.endpoints, key, value)
}

// superseded reports whether the agent has seen a claim that takes ip away from c.
func (a *Agent) superseded(c Claim, ip netip.Addr) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	move, moved := a.claims[hostPrefix(ip)]
	return moved && move.Node != c.Node || a.fences.Refuse(c, ip)
}

// putEphemeral writes a record that disappears when this meshkv node fails or stops.
func putEphemeral(ctx context.Context, ks client.Keyspace, key string, value []byte) error {
	_, err := ks.Put(ctx, key, value, &client.PutOptions{Ephemeral: true})
	return err
}
