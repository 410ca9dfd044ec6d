package services

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/knowledge"
)

const (
	// offerDelay is how long a name must have been free before an offered instance returns. It
	// keeps the instance out of a user's service whose instances are restarting.
	offerDelay = time.Minute
	// offerPoll is how often Offer checks whether a name that was taken is free, and offerRetry is
	// the pause after a failure.
	offerPoll, offerRetry = offerDelay / 4, 250 * time.Millisecond
)

var errIDTaken = errors.New("a client has the service ID")

// An offer is the state of a call of [Catalog.Offer].
//
// Every agent of a cluster offers an instance of the same service, and rewrites it at each start.
// An offer therefore does not query the service, which would wake all agents each time.
type offer struct {
	service   client.Service
	isOffered func(*client.Service) bool
	node      string // this node's name
	prefix    string // of the service's keys

	wanted  chan struct{} // a client may have taken the name or the ID; capacity 1
	decided atomic.Bool   // the catalog's sources have synced, and Offer has acted on them
}

// isClients reports whether a key of the offered service holds a client's instance.
func (o *offer) isClients(e *client.Entry) bool {
	rec := decodeRecord(e.Key, e.Value)
	return rec != nil && !o.isOffered(&rec.Service)
}

// observe wakes Offer if ev is the registration of a client's instance, or the deletion of the offered one.
func (o *offer) observe(ev *client.Event) {
	switch {
	case !strings.HasPrefix(ev.Entry.Key, o.prefix):
	case ev.Type == client.EventPut && o.isClients(&ev.Entry):
		wait.Notify(o.wanted)
	case ev.Type == client.EventDelete && ownerOf(ev.Entry.Key) == o.node:
		wait.Notify(o.wanted)
	}
}

// Offer keeps a transient instance registered on the agent's own behalf, for as long as no client
// wants its name or its ID. A registration or a hold at this node takes the ID over. The
// instance is also withdrawn while the service has an instance, at any node, that isOffered
// does not recognize. An instance that a client has deregistered does not return.
//
// Offer returns when ctx is done or the catalog is closed, or with an error if s is invalid. Only
// one call may run at a time.
func (c *Catalog) Offer(ctx context.Context, s client.Service, isOffered func(*client.Service) bool) error {
	s, err := normalizeService(s)
	if err != nil {
		return err
	}
	o := &offer{service: s, isOffered: isOffered, node: c.cfg.Self.Name, prefix: client.ServicePrefix(s.Name), wanted: make(chan struct{}, 1)}
	if !c.offered.CompareAndSwap(nil, o) {
		return fmt.Errorf("%w: this node already offers a service", client.ErrConflict)
	}
	defer c.offered.Store(nil)
	var due time.Time // when the instance may be registered
	pending, taken, warned := true, false, false
	for {
		sourcesChanged := c.cfg.Cluster.ReplicasChanged()
		takenNow, err := c.isTaken(o)
		if !errors.Is(err, client.ErrJoining) {
			sourcesChanged = nil
		}
		if err == nil {
			if taken {
				due = time.Now().Add(offerDelay)
			}
			taken = takenNow
			if taken {
				pending, err = true, c.registry.withdraw(s.ID)
			} else if pending && !time.Now().Before(due) {
				err = c.install(o)
				pending = err != nil
			}
			expected := errors.Is(err, errIDTaken) || errors.Is(err, client.ErrJoining)
			if err != nil && !warned && !expected {
				warned = true
				c.cfg.Logger.Warn("failed to update the agent's own instance of a service; will retry", "service", s.Name, "err", err)
			}
		}
		if sourcesChanged == nil && !o.decided.Swap(true) {
			wait.Notify(c.wake)
		}
		var again <-chan time.Time
		if err != nil {
			again = time.After(offerRetry)
		} else if pending {
			again = time.After(offerPoll)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-c.stopped:
			return nil
		case <-o.wanted:
		case <-sourcesChanged:
		case <-again:
		}
	}
}

// isTaken reports whether a client uses the name or the ID of the offered service. The error matches
// client.ErrJoining until the catalog's sources are synced or cut off.
func (c *Catalog) isTaken(o *offer) (bool, error) {
	members := c.cfg.Cluster.MemberList() // read first; see worker.step
	replica, err := c.attach(ForReading)
	switch {
	case err != nil:
		return false, err
	case sourceState(members, replica) == knowledge.NotSynced:
		return false, errNotSynced
	case c.registry.hasClientEntry(o.service.ID):
		return true, nil
	case replica == nil:
		return false, nil
	}
	for e, err := range replica.List(context.Background(), o.prefix, nil) {
		if err != nil {
			return false, err
		}
		if o.isClients(&e) {
			return true, nil
		}
	}
	return false, nil
}

// install registers the offered service unless its ID is in use.
func (c *Catalog) install(o *offer) error {
	if _, err := c.attach(ForWriting); err != nil {
		return err
	}
	r, s := c.registry, o.service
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

// clientEntry returns the entry with the given ID, or nil if there is none or it is only offered or bridged.
// The caller holds r.mu.
func (r *registry) clientEntry(id string) *entry {
	if e := r.entries[id]; e != nil && !e.offered && e.bridged == nil {
		return e
	}
	return nil
}

func (r *registry) hasClientEntry(id string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.clientEntry(id) != nil
}
