package services

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
)

const (
	// offerDelay is how long a name must have been free before an offered instance returns. It
	// keeps the instance out of a user's service whose instances are restarting.
	offerDelay = time.Minute
	// offerWait limits one blocking query of Offer, and offerRetry is the pause after a failure.
	offerWait, offerRetry = offerDelay / 4, 250 * time.Millisecond
)

var errIDTaken = errors.New("a client has the service ID")

// Offer keeps a transient instance registered on the agent's own behalf, for as long as no client
// wants its name or its ID. A registration or a hold at this node takes the ID over. The
// instance is also withdrawn while the service has an instance, at any node, that isOffered
// does not recognize. An instance that a client has deregistered does not return.
//
// Offer returns when ctx is done or the catalog is closed, or with an error if s is invalid.
func (c *Catalog) Offer(ctx context.Context, s client.Service, isOffered func(*client.Service) bool) error {
	s, err := normalizeService(s)
	if err != nil {
		return err
	}
	query := client.ServiceQuery{Service: s.Name, Wait: offerWait}
	var due time.Time // when the instance may be registered
	for pending, taken, warned := true, false, false; ctx.Err() == nil && !wait.Closed(c.stopped); {
		result, err := c.query(ctx, client.ServiceInstances, query)
		if err == nil {
			if taken {
				due = time.Now().Add(offerDelay)
			}
			taken = c.registry.hasClientEntry(s.ID) ||
				slices.ContainsFunc(result.Instances, func(in client.ServiceInstance) bool { return !isOffered(&in.Service) })
			if taken {
				pending, err = true, c.registry.withdraw(s.ID)
			} else if pending && !time.Now().Before(due) {
				err = c.offer(s)
				pending = err != nil
			}
			if err != nil && !warned && !errors.Is(err, errIDTaken) {
				warned = true
				c.cfg.Logger.Warn("failed to update the agent's own instance of a service; will retry", "service", s.Name, "err", err)
			}
		}
		if query.Index = result.Index; err != nil {
			query.Index = 0
			_ = wait.Sleep(ctx, offerRetry) // the loop checks ctx
		}
	}
	return nil
}

// offer registers s unless its ID is in use.
func (c *Catalog) offer(s client.Service) error {
	if err := c.prepareWrite(); err != nil {
		return err
	}
	r := c.registry
	return r.change(func() (string, *definition, error) {
		if r.clientEntry(s.ID) != nil {
			return "", nil, errIDTaken
		}
		return s.ID, new(r.withAdditions(definition{Service: s, transient: true, offered: true})), nil
	})
}

// withdraw removes the offered instance with the given ID, if there is one.
func (r *registry) withdraw(id string) error {
	err := r.change(func() (string, *definition, error) {
		if e := r.entries[id]; e == nil || !e.offered {
			return "", nil, errIDTaken
		}
		return id, nil, nil
	})
	if errors.Is(err, errIDTaken) {
		return nil
	}
	return err
}

// clientEntry returns the entry with the given ID, or nil if there is none or it is only offered.
// The caller holds r.mu.
func (r *registry) clientEntry(id string) *entry {
	if e := r.entries[id]; e != nil && !e.offered {
		return e
	}
	return nil
}

func (r *registry) hasClientEntry(id string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.clientEntry(id) != nil
}
