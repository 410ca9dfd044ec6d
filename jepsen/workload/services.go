//go:build linux

package workload

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/jepsen/history"
)

const (
	serviceName = "jepsen"
	// lastInstance is the ID of the instance whose registration ends the run.
	lastInstance = "last"
	// maxInstances is the most instances that a client has at a time.
	maxInstances = 3
)

// Operation names that checkServices uses. The key of a change is the instance's ID.
const (
	publishOp    = "register" // registers an instance, or changes the status of its check
	deregisterOp = "deregister"
	queryOp      = "query" // a blocking query; the result is a catalogView
)

// serviceArgs are the arguments of a change to an instance.
type serviceArgs struct {
	Status client.CheckStatus `json:"status,omitempty"` // empty for a deregistration
	Pid    int                `json:"pid"`              // process that served the change
	// Durable is set if no fault can take an acknowledged change off the node's disk.
	Durable bool `json:"keeps,omitempty"`
}

// A catalogView is the result of a query.
type catalogView struct {
	Version   uint64                        `json:"index"`     // the index for the next blocking query
	Instances map[string]client.CheckStatus `json:"instances"` // the status of each instance's own check, by ID
	Critical  []string                      `json:"critical"`  // IDs of the instances whose node is critical
	// Pids has the process of each node whose instances the catalog must list: the answering
	// node lists it as a member that has not left, and it is not leaving.
	Pids map[string]int `json:"pids"`
}

// services returns a workload that checks the service catalog. Clients register instances,
// change their checks and deregister them, while a reader at each node follows the
// catalog with blocking queries.
func services() Workload {
	var readers []*catalogReader
	return Workload{
		Name:  "services",
		About: "instances stay listed in any partition, deregistered ones never return, and blocking queries reach the final state",
		Run: func(ctx context.Context, s *Site) error {
			var wg sync.WaitGroup
			defer wg.Wait()
			for i, at := range s.Nodes {
				r := &catalogReader{Site: s, id: s.Clients*len(s.Nodes) + i, at: at}
				readers = append(readers, r)
				wg.Go(func() {
					for rng := s.Rand(r.id); ctx.Err() == nil; s.Pause(ctx, rng) {
						r.query(ctx)
					}
				})
			}
			named := make([]int, s.Clients*len(s.Nodes))
			mine := make([][]string, len(named)) // IDs of each client's instances, oldest first
			s.EachClient(ctx, func(ctx context.Context, id int, at Node, rng *rand.Rand) {
				status := []client.CheckStatus{client.CheckPassing, client.CheckWarning, client.CheckCritical}[rng.IntN(3)]
				switch n := len(mine[id]); {
				case n > 0 && rng.IntN(2) == 0:
					s.changeService(ctx, id, at, mine[id][rng.IntN(n)], status, false)
				case n == maxInstances:
					i := 1 + rng.IntN(n-1) // the oldest instance stays throughout the run
					s.changeService(ctx, id, at, mine[id][i], "", false)
					mine[id] = slices.Delete(mine[id], i, i+1)
				default:
					named[id]++
					instance := fmt.Sprintf("%d.%d", id, named[id])
					if s.changeService(ctx, id, at, instance, status, true) != history.Failed {
						mine[id] = append(mine[id], instance)
					}
				}
			})
			return nil
		},
		Finish: func(ctx context.Context, s *Site) error {
			wait.Sleep(ctx, catalogSettles)
			ctx, cancel := context.WithTimeout(ctx, finishTimeout)
			defer cancel()
			var wg sync.WaitGroup
			defer wg.Wait()
			for _, r := range readers {
				if slices.Contains(s.Nodes, r.at) {
					wg.Go(func() { r.finish(ctx) })
				}
			}
			wait.Sleep(ctx, opTimeout) // so that the last change has to wake the queries
			if s.changeService(ctx, finalClient, s.Nodes[0], lastInstance, client.CheckPassing, true) != history.OK {
				return fmt.Errorf("the final registration at %s failed although all faults are healed", s.Nodes[0])
			}
			return nil
		},
		Check: checkServices,
	}
}

// catalogSettles is how long the catalog may differ from the registrations after the
// faults. It exceeds the 10 s for which the records of a node stay critical if it
// returns under a new incarnation.
const catalogSettles = 11 * time.Second

// changeService registers an instance if it is new, deregisters it if status is empty,
// and otherwise updates its check.
func (s *Site) changeService(ctx context.Context, id int, at Node, instance string, status client.CheckStatus, isNew bool) history.Outcome {
	o := history.Op{Client: id, Node: at.String(), Name: publishOp, Key: instance}
	if status == "" {
		o.Name = deregisterOp
	}
	return s.record(ctx, o, serviceArgs{status, at.Pid(), s.disksSurvive()}, func() (any, history.Outcome, error) {
		c, err := at.Client(ctx)
		switch {
		case err != nil:
			return nil, history.Failed, err
		case isNew:
			checks := []client.HealthCheck{{ID: instance, TTL: 24 * time.Hour, Status: status}}
			err = c.Services().Register(ctx, client.Service{Name: serviceName, ID: instance, Checks: checks}, nil)
		case status == "":
			err = c.Services().Deregister(ctx, instance)
		default:
			err = c.Services().UpdateCheck(ctx, instance, status, "")
		}
		return nil, OutcomeOf(err), err
	})
}

// A catalogReader follows the catalog at one node. It is not safe for concurrent use.
type catalogReader struct {
	*Site
	id   int
	at   Node
	last catalogView
}

// query waits for the catalog to differ from r.last, and records the result.
func (r *catalogReader) query(ctx context.Context) {
	r.record(ctx, history.Op{Client: r.id, Node: r.at.String(), Name: queryOp}, nil, func() (any, history.Outcome, error) {
		view, err := r.next(ctx)
		if err != nil {
			return nil, history.Failed, err
		}
		r.last = view
		return view, history.OK, nil
	})
}

func (r *catalogReader) next(ctx context.Context) (view catalogView, err error) {
	c, err := r.at.Client(ctx)
	if err != nil {
		return view, err
	}
	pid := r.at.Pid()
	result, err := c.Services().Instances(ctx, &client.ServiceQuery{Service: serviceName, Index: r.last.Version})
	if err != nil {
		return view, err
	}
	members, err := membersAt(ctx, r.at)
	if err != nil {
		return view, err
	}
	if r.at.Pid() != pid {
		return view, fmt.Errorf("%s restarted during the query", r.at)
	}
	view = catalogView{Version: result.Index, Instances: make(map[string]client.CheckStatus), Pids: make(map[string]int)}
	for _, i := range result.Instances {
		if view.Instances[i.Service.ID] = i.Checks[0].Status; i.Node.Status != client.CheckPassing {
			view.Critical = append(view.Critical, i.Service.ID)
		}
	}
	for _, n := range r.Nodes {
		// Another node deletes the instances of a node that has left, and those deletions
		// can arrive before the membership update.
		if node, ok := n.(interface{ Leaving() bool }); ok && node.Leaving() {
			continue
		}
		if status := members[n.String()]; status != "" && status != string(client.MemberLeft) {
			view.Pids[n.String()] = n.Pid()
		}
	}
	return view, nil
}

// finish follows the catalog until it has lastInstance or ctx is done, and records the
// last result as a final read.
func (r *catalogReader) finish(ctx context.Context) {
	for ctx.Err() == nil && r.last.Instances[lastInstance] == "" {
		r.query(ctx)
		wait.Sleep(ctx, unavailableDelay)
	}
	r.History.Do(history.Op{Client: finalClient, Node: r.at.String(), Name: lastOp}, nil, func() (any, history.Outcome, error) {
		return r.last, history.OK, nil
	})
}
