//go:build linux

package workload

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
)

const (
	registerClients = 4  // number of clients that share a register and move to the next together
	registerOps     = 96 // operations after which a register is retired
	registerUnknown = 6  // indeterminate operations after which it is retired; each doubles the search

	// readTimeout bounds a read. It is short, so that the reads waiting at a paused
	// node were invoked recently, and the node must return current data for them when
	// it resumes.
	readTimeout = 250 * time.Millisecond
)

// cas returns a compare-and-set register workload, which checks that reads, writes and
// conditional writes of single keys are linearizable.
func cas() Workload {
	return Workload{
		Name:   "cas",
		About:  "reads, writes, swaps and deletes of a key are linearizable, whichever call performs them",
		Strong: true,
		Run: func(ctx context.Context, s *Site) error {
			runRegisterClients(ctx, s, (*registerClient).invoke)
			return nil
		},
		Check: check.Registers,
	}
}

// runRegisterClients runs all clients of a register workload, using invoke for each
// operation.
func runRegisterClients(ctx context.Context, s *Site, invoke registerInvoker) {
	clients := make([]registerClient, s.Clients*len(s.Nodes))
	groups := make([]registerGroup, (len(clients)+registerClients-1)/registerClients)
	s.EachClient(ctx, func(ctx context.Context, id int, at Node, rng *rand.Rand) {
		clients[id].step(ctx, s, id, at, &groups[id/registerClients], rng, invoke)
	})
}

// A registerInvoker performs and records one register operation at a node.
type registerInvoker func(c *registerClient, ctx context.Context, s *Site, id int, at Node, name string, in check.RegisterArgs) (check.RegisterResult, client.Version, history.Outcome)

// A registerGroup is a group of clients that share a register.
type registerGroup struct {
	mu      sync.Mutex // protects the fields below
	key     int
	ops     int
	unknown int
}

// next returns the number of the register for the next operation.
func (g *registerGroup) next() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.ops >= registerOps || g.unknown >= registerUnknown {
		g.key, g.ops, g.unknown = g.key+1, 0, 0
	}
	return g.key
}

func (g *registerGroup) note(o history.Outcome) {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch o {
	case history.OK:
		g.ops++
	case history.Unknown:
		g.ops++
		g.unknown++
	}
}

// A registerClient is one client of a register workload. It remembers the value and
// version that it saw last.
type registerClient struct {
	key, value string
	version    client.Version
	written    int  // number of values written, which makes each value unique
	mustRead   bool // the last operation did not succeed, so the next must be a read
}

// step performs one random operation.
func (c *registerClient) step(ctx context.Context, s *Site, id int, at Node, g *registerGroup, rng *rand.Rand, invoke registerInvoker) {
	key := fmt.Sprintf("r/%d/%d", id/registerClients, g.next())
	if c.key != key {
		c.key, c.value = key, ""
	}
	name := [...]string{check.Get, check.Get, check.Get, check.Put, check.Create, check.Swap, check.SwapTxn, check.Delete, check.DeleteIfSame}[rng.IntN(9)]
	if c.mustRead {
		name = check.Get
	}
	var in check.RegisterArgs
	switch name {
	case check.Swap, check.SwapTxn, check.DeleteIfSame:
		if in.Expect = c.value; c.value == "" {
			name = check.Get
		}
	}
	switch name {
	case check.Put, check.Create, check.Swap, check.SwapTxn:
		c.written++
		in.Value = fmt.Sprintf("%d.%d", id, c.written)
	}
	out, version, outcome := invoke(c, ctx, s, id, at, name, in)
	g.note(outcome)
	c.mustRead = outcome != history.OK
	if outcome != history.OK || out.Conflict {
		return
	}
	switch name {
	case check.Get:
		c.value, c.version = out.Value, version
	default:
		c.value, c.version = in.Value, version
	}
}

// invoke performs and records one register operation through the native client.
func (c *registerClient) invoke(ctx context.Context, s *Site, id int, at Node, name string, in check.RegisterArgs) (out check.RegisterResult, version client.Version, outcome history.Outcome) {
	outcome = s.recordStrong(ctx, id, at, name, c.key, in, func(ks client.Strong) (any, error) {
		var err error
		out, version, err = c.call(ctx, ks, name, in)
		if name == check.Get && err != nil {
			return nil, noEffect{err}
		}
		return out, err
	})
	return out, version, outcome
}

// call performs one register operation. A failed condition is reported in the result,
// not as an error.
func (c *registerClient) call(ctx context.Context, ks client.Strong, name string, in check.RegisterArgs) (out check.RegisterResult, v client.Version, err error) {
	switch name {
	case check.Get:
		ctx, cancel := context.WithTimeout(ctx, readTimeout)
		defer cancel()
		var e client.Entry
		if e, err = ks.Get(ctx, c.key, nil); isAbsent(err) {
			err = nil
		}
		out.Value, v = string(e.Value), e.Version
	case check.Put:
		v, err = ks.Put(ctx, c.key, []byte(in.Value), nil)
	case check.Create:
		v, err = ks.Put(ctx, c.key, []byte(in.Value), &client.PutOptions{IfAbsent: true})
	case check.Swap:
		v, err = ks.Put(ctx, c.key, []byte(in.Value), &client.PutOptions{IfVersion: c.version})
	case check.SwapTxn:
		var r client.TxnResult
		r, err = ks.Txn(ctx, &client.Txn{
			Compares: []client.Compare{{Key: c.key, Target: client.TargetMod, Relation: client.Equal, Number: c.version.Seq}},
			Then:     []client.TxnOp{{Put: &client.TxnPut{Key: c.key, Value: []byte(in.Value)}}},
		})
		if err == nil && !r.Succeeded {
			err = client.ErrConflict
		}
		v = client.Version{Seq: r.Revision}
	default:
		var o client.DeleteOptions
		if name == check.DeleteIfSame {
			o.IfVersion = c.version
		}
		var d client.Deletion
		d, err = ks.Delete(ctx, c.key, &o)
		out.Removed, v = d.Deleted, d.Version
	}
	if errors.Is(err, client.ErrConflict) && !errors.Is(err, client.ErrUnknownOutcome) {
		return check.RegisterResult{Conflict: true}, v, nil
	}
	out.Revision = v.Seq
	return out, v, err
}
