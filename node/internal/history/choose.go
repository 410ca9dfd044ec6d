package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/oldmessage"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/format/reply"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/node/internal/replicas"
)

const (
	// stragglerTimeout is how long a read waits for the other keepers once one has the whole answer.
	stragglerTimeout = time.Second
	// gapTimeout applies instead if that answer has a gap. A keeper with more history takes longer to read it.
	gapTimeout = 30 * time.Second
)

// Call reads the past of a keyspace. A call from a peer reads this node's history. Any other call
// must be for an eventual keyspace, and gets the best answer of its keepers.
func (k *Keeper) Call(ctx context.Context, c *client.Call, fromPeer bool) (client.Past, error) {
	p, err := newPage(c, k.cfg.Name, k.cfg.Now())
	switch {
	case err != nil:
		return client.Past{}, err
	case p.start.Node != "" && p.start.Node != k.cfg.Name && (!fromPeer || k.cfg.Strong.Exists(c.Keyspace)):
		return k.ask(ctx, p.start.Node, c) // the cursor refers to that node's log
	case setsCounters(c) && c.Past.Node == k.cfg.Name && k.lacksHistory(c.Keyspace):
		err = k.setCountersAlone(ctx, c, p)
		return p.Past, err
	case fromPeer || p.start.Node != "":
		err = k.read(ctx, c, p)
		return p.Past, err
	}
	past, err := k.readBest(ctx, c)
	if err != nil && ctx.Err() == nil && c.Op == client.OpPlanUndo && setsCounters(c) && c.Past.Node == "" && k.lacksHistory(c.Keyspace) {
		// Even without a history, this node can write a repair that merges with a concurrent one.
		err = k.setCountersAlone(ctx, c, p)
		return p.Past, err
	}
	return past, err
}

// readBest returns the best answer of the keepers of an eventual keyspace.
func (k *Keeper) readBest(ctx context.Context, c *client.Call) (client.Past, error) {
	if _, exists := k.cfg.Replicas.Life(c.Keyspace); !exists {
		return client.Past{}, k.cfg.Replicas.MissingError(c.Keyspace)
	}
	if settings, err := k.cfg.Replicas.Settings(ctx, c.Keyspace); err != nil {
		return client.Past{}, err
	} else if settings.HistoryRetention() == 0 {
		return client.Past{}, errNoHistory(c.Keyspace, "its history is turned off")
	}
	past, err := k.choose(ctx, c)
	if err == nil && c.Op == client.OpGetAt {
		err = checkEntry(past.Entry)
	}
	return past, err
}

// checkEntry returns the error of a GetAt that has found e.
func checkEntry(e *client.Entry) error {
	switch {
	case e == nil:
		return client.ErrNotFound
	case e.Type != client.TypeRegister:
		return client.WrongType(e.Type, client.TypeRegister)
	}
	return nil
}

// ask returns the answer of one keeper.
func (k *Keeper) ask(ctx context.Context, node string, c *client.Call) (client.Past, error) {
	if node == k.cfg.Name {
		return k.Call(ctx, c, true)
	}
	return reply.Document[client.Past](k.cfg.Forwarder.CallPeer(ctx, node, c))
}

// choose asks all keepers, or the one that c names, and returns the most complete answer.
func (k *Keeper) choose(ctx context.Context, c *client.Call) (client.Past, error) {
	if c.Past != nil && c.Past.Node != "" {
		past, err := k.ask(ctx, c.Past.Node, c)
		if errors.Is(err, client.ErrNotFound) { // callers would take it for a missing key
			err = errNoHistory(c.Keyspace, "node "+display.Printable(c.Past.Node)+" does not keep it; omit the node to read the history of another one")
		}
		return past, err
	}
	keepers := k.keepers(c.Keyspace)
	pages, errs := make([]client.Past, len(keepers)), make([]error, len(keepers))
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	timeout := gapTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline)/2)
	}
	afterWhole := sync.OnceValue(func() *time.Timer { return time.AfterFunc(stragglerTimeout, cancel) })
	afterGap := sync.OnceValue(func() *time.Timer { return time.AfterFunc(max(timeout, stragglerTimeout), cancel) })
	var wg sync.WaitGroup
	for i, keeper := range keepers {
		wg.Go(func() {
			switch pages[i], errs[i] = k.ask(ctx, keeper.name, c); {
			case errs[i] != nil:
			case pages[i].Gap == "":
				afterWhole()
			default:
				afterGap()
			}
		})
	}
	wg.Wait()
	afterWhole().Stop()
	afterGap().Stop()

	var answers []client.Past
	var reasons []string
	unreached := k.cfg.Replicas.MemberList() == knowledge.NotSynced
	for i, err := range errs {
		switch {
		case err == nil:
			answers = append(answers, pages[i])
		case errors.Is(err, client.ErrNotFound): // the node does not keep this history
		case errors.Is(err, client.ErrCompacted):
			reasons = append(reasons, oldmessage.Detail(err, noHistory(c.Keyspace)))
		case errors.Is(err, client.ErrBadRequest) && !slices.Contains(errs, nil):
			return client.Past{}, err
		default:
			unreached = true
			reasons = append(reasons, fmt.Sprintf("node %s did not answer: %v", keepers[i].name, err))
		}
	}
	if len(answers) > 0 { // of equal answers, MinFunc returns that of the most senior node
		return slices.MinFunc(answers, func(a, b client.Past) int {
			return cmp.Or(
				cmp.Compare(min(len(a.Gap), 1), min(len(b.Gap), 1)), a.From.Compare(b.From), cmp.Compare(len(a.Gaps), len(b.Gaps)),
				cmp.Compare(a.Late, b.Late), cmp.Compare(a.Repaired, b.Repaired),
			)
		}), nil
	}
	switch why := strings.Join(reasons, "; "); {
	case unreached && why == "":
		return client.Past{}, replicas.NotSyncedError(c.Keyspace)
	case unreached:
		return client.Past{}, fmt.Errorf("%w: cannot read the history of keyspace %s: %s", client.ErrUnavailable, c.Keyspace, why)
	default:
		return client.Past{}, errNoHistory(c.Keyspace, cmp.Or(why, "no live node keeps it; that needs a node with a data directory, and version 0.4 on all nodes"))
	}
}
