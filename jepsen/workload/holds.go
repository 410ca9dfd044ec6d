//go:build linux

package workload

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/jepsen/history"
)

// The two collections of the holds workload: a key prefix, and the name of a service.
const heldKeys, heldService = "held/", "held"

// maxHolds is the most holds that a client has at a time.
const maxHolds = 3

// holdsSettle is how long released entries may stay listed after the faults. It exceeds
// the 5 s for which a restarted node keeps its previous records.
const holdsSettle = 6 * time.Second

// An openHold is a hold that its client has not closed.
type openHold struct {
	client.Hold
	at               Node
	collection, name string
}

// holds returns a workload that checks holds of keys and of service instances.
func holds() Workload {
	var open [][]openHold // by client
	return Workload{
		Name:  "holds",
		About: "a held key or instance outlasts partitions and restarts of its node, and is gone once its hold is closed",
		Run: func(ctx context.Context, s *Site) error {
			var names atomic.Int64
			open = make([][]openHold, s.Clients*len(s.Nodes))
			s.EachClient(ctx, func(ctx context.Context, id int, at Node, rng *rand.Rand) {
				if len(open[id]) == maxHolds {
					i := 1 + rng.IntN(maxHolds-1) // the oldest hold lasts throughout the run
					s.release(id, open[id][i])
					open[id] = slices.Delete(open[id], i, i+1)
					return
				}
				h := openHold{at: at, collection: []string{heldKeys, heldService}[rng.IntN(2)], name: fmt.Sprint(names.Add(1))}
				if h.Hold = s.hold(ctx, id, h); h.Hold != nil {
					open[id] = append(open[id], h)
				} else {
					s.release(id, h)
				}
			})
			return nil
		},
		Finish: func(ctx context.Context, s *Site) error {
			for id, all := range open {
				for _, h := range all {
					defer h.Close()
					if errors.Is(h.Err(), client.ErrClosed) { // with its client, because the node has moved or left
						s.release(id, h)
					}
				}
			}
			wait.Sleep(ctx, holdsSettle)
			s.EachNode(ctx, func(ctx context.Context, at Node) {
				s.listKeys(ctx, at, heldKeys)
				s.listHeldInstances(ctx, at)
			})
			return nil
		},
		Check: checkInventory,
	}
}

// hold creates the entry that h describes. It returns nil if that fails.
func (s *Site) hold(ctx context.Context, id int, h openHold) (held client.Hold) {
	entry := client.HoldEntry{Keyspace: s.Keyspace, Key: heldKeys + h.name, Value: []byte(h.name)}
	if h.collection == heldService {
		entry = client.HoldEntry{Service: &client.Service{Name: heldService, ID: heldService + h.name}}
	}
	s.record(ctx, history.Op{Client: id, Node: h.at.String(), Name: addOp, Key: h.collection}, item{Name: h.name}, func() (any, history.Outcome, error) {
		c, err := h.at.Client(ctx)
		if err == nil {
			held, err = c.Hold(ctx, entry)
		}
		return nil, OutcomeOf(err), err
	})
	return held
}

// release closes a hold, if it was created. Its entry must disappear even if the node does
// not confirm that, so the removal always counts as successful.
func (s *Site) release(id int, h openHold) {
	s.History.Do(history.Op{Client: id, Node: h.at.String(), Name: removeOp, Key: h.collection}, item{Name: h.name, Seen: true}, func() (any, history.Outcome, error) {
		if h.Hold != nil {
			h.Close()
		}
		return nil, history.OK, nil
	})
}

// listHeldInstances records a final read of the instances of heldService.
func (s *Site) listHeldInstances(ctx context.Context, at Node) {
	s.record(ctx, history.Op{Client: finalClient, Node: at.String(), Name: listOp, Key: heldService}, nil, func() (any, history.Outcome, error) {
		c, err := at.Client(ctx)
		if err != nil {
			return nil, history.Failed, err
		}
		result, err := c.Services().Instances(ctx, &client.ServiceQuery{Service: heldService})
		names := []string{}
		for _, i := range result.Instances {
			names = append(names, i.Service.ID[len(heldService):])
		}
		return names, OutcomeOf(err), err
	})
}
