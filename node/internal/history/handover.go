package history

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/backoff"
	"github.com/meshkv/meshkv/internal/base/undolog"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/format/reply"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/internal/model/protocol"
)

const (
	// settleDelay is how long a log runs before it inherits, so that the other keepers have
	// received the writes that its replica had at the start.
	settleDelay = time.Second
	// A log that could not ask all other keepers tries again after a delay between these.
	minRetryDelay, maxRetryDelay = time.Second, time.Minute
	// callTimeout limits one request to another keeper.
	callTimeout = 30 * time.Second
	// stallTimeout is how long a leaving node waits for a successor that makes no progress.
	stallTimeout = 10 * time.Second
	pollInterval = 200 * time.Millisecond
	// minSkew is the smallest difference of clocks for which inherited times are corrected.
	minSkew = time.Second
)

// A handoverRequest is the argument of client.OpHandOverHistory, as JSON in the call's cursor.
type handoverRequest struct {
	Log string
	// Adopt asks the receiver to keep the history, because the sender is leaving.
	Adopt bool
	// Below and UntilMs, if Below is not 0, ask for a piece; see undolog.Log.Export.
	Below   uint64
	UntilMs int64
}

// A handoverReply has the reach of the log and, if requested, one of its pieces.
type handoverReply struct {
	undolog.Piece
	NowMs      int64
	Inheriting bool // the log may still grow backward
}

// heirs lists the logs that have yet to ask the other keepers for the time before their start.
type heirs struct {
	wake chan struct{}
	mu   sync.Mutex // protects logs
	logs map[*undolog.Log]*attempt
}

// An attempt says when a log inherits next. Only Keeper.inherit uses its fields.
type attempt struct {
	due   time.Time
	delay time.Duration
}

func newHeirs() heirs {
	return heirs{wake: make(chan struct{}, 1), logs: make(map[*undolog.Log]*attempt)}
}

func (h *heirs) add(l *undolog.Log) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.logs[l] = &attempt{due: time.Now().Add(settleDelay)}
	wait.Notify(h.wake)
}

func (h *heirs) has(l *undolog.Log) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.logs[l] != nil
}

func (h *heirs) all() map[*undolog.Log]*attempt {
	h.mu.Lock()
	defer h.mu.Unlock()
	return maps.Clone(h.logs)
}

func (h *heirs) finish(l *undolog.Log, a *attempt) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.logs[l] == a {
		delete(h.logs, l)
	}
}

// inherit extends new logs with those of the other keepers, one at a time, until ctx is done.
func (k *Keeper) inherit(ctx context.Context) {
	for ctx.Err() == nil {
		pending := k.heirs.all()
		for l, a := range pending {
			if ctx.Err() == nil && !time.Now().Before(a.due) {
				k.try(ctx, l, a)
			}
		}
		if len(pending) > 0 {
			wait.Sleep(ctx, minRetryDelay/2)
			continue
		}
		select {
		case <-ctx.Done():
		case <-k.heirs.wake:
		}
	}
}

func (k *Keeper) try(ctx context.Context, l *undolog.Log, a *attempt) {
	switch err := k.inheritOnce(ctx, l); {
	case err == nil:
		k.heirs.finish(l, a)
	case !errors.Is(err, errNotSettled):
		k.cfg.Logger.Debug("cannot copy the earlier history of a keyspace; will retry", "history", l.Name(), "err", err)
		a.delay = backoff.Next(a.delay, minRetryDelay, maxRetryDelay)
		a.due = time.Now().Add(a.delay)
	}
}

var errNotSettled = errors.New("the replica has not caught up with its peers yet")

// inheritOnce extends l with the logs of the other keepers. It fails if one that may reach further
// has not answered.
func (k *Keeper) inheritOnce(ctx context.Context, l *undolog.Log) error {
	if isStrong(idOf(l)) && !l.CanInherit() { // the start of an eventual log moves until it has settled
		return nil
	}
	if !k.settled(ctx, l) {
		return errNotSettled
	}
	own, ok := l.Reach()
	if !ok || !l.CanInherit() {
		return nil
	}
	if k.cfg.Now().Sub(time.UnixMilli(own.Start.ToMs)).Abs() < settleDelay {
		return errNotSettled
	}
	var errs error
	for nodes := k.otherKeepers(l); l.CanInherit(); own, _ = l.Reach() {
		d, err := k.bestDonor(ctx, l, nodes, own.Start.ToMs)
		if errs = errors.Join(errs, err); d.node == "" {
			break
		}
		if d.growing {
			errs = errors.Join(errs, fmt.Errorf("node %s is still copying the history itself", d.node))
		}
		errs = errors.Join(errs, l.Inherit(ctx, d.skewMs, func(below uint64, untilMs int64) (undolog.Piece, error) {
			r, _, err := k.askKeeper(ctx, d.node, handoverRequest{Log: l.Name(), Below: below, UntilMs: untilMs})
			return r.Piece, err
		}))
		nodes = slices.DeleteFunc(nodes, func(node string) bool { return node == d.node })
	}
	return errs
}

// A donor is a keeper whose log starts before this node's.
type donor struct {
	node    string
	skewMs  int64
	growing bool  // its log may still grow backward
	fromMs  int64 // its log has no gap from then until the start of this node's
}

// bestDonor returns the node whose log goes back furthest from startMs without a gap, or the zero
// donor. The error says which nodes have not answered.
func (k *Keeper) bestDonor(ctx context.Context, l *undolog.Log, nodes []string, startMs int64) (best donor, errs error) {
	for _, node := range nodes {
		r, clock, err := k.askKeeper(ctx, node, handoverRequest{Log: l.Name()})
		skewMs := inheritedSkewMs(l, clock)
		if !errors.Is(err, client.ErrNotFound) {
			errs = errors.Join(errs, err)
		}
		d := donor{node, skewMs, r.Inheriting && !r.Reach.Whole, r.Reach.Start.ToMs - skewMs}
		if err != nil || d.fromMs >= startMs {
			continue
		}
		for _, g := range r.Reach.Gaps {
			if g.FromMs-skewMs < startMs {
				d.fromMs = max(d.fromMs, g.ToMs-skewMs)
			}
		}
		if best.node == "" || d.fromMs < best.fromMs {
			best = d
		}
	}
	return best, errs
}

// settled reports whether the replica of l, if there is one, has the writes of its peers.
func (k *Keeper) settled(ctx context.Context, l *undolog.Log) bool {
	id := idOf(l)
	if !isStrong(id) {
		r := k.cfg.Replicas.Get(id.Name)
		return r == nil || r.Complete() && r.State() == knowledge.Synced
	}
	r, _ := k.cfg.Strong.Replica(id.Name)
	if r == nil {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, settleDelay)
	defer cancel()
	_, err := r.Read(ctx)
	return err == nil && r.Followed()
}

// otherKeepers returns the live nodes that may have a log with the name of l, and can hand it over.
func (k *Keeper) otherKeepers(l *undolog.Log) (nodes []string) {
	id := idOf(l)
	var ranked []string
	for _, c := range k.keepers(id.Name) {
		ranked = append(ranked, c.name)
	}
	for _, m := range k.cfg.Directory.View().Monitored {
		keeps := slices.Contains(ranked, m.Name)
		if isStrong(id) {
			keeps = m.Alive() && m.IsServer()
		}
		if keeps && !m.Self && k.cfg.Directory.Level(m.Name) >= protocol.HistoryHandover {
			nodes = append(nodes, m.Name)
		}
	}
	return nodes
}

// askKeeper sends a request to another node, and measures that node's clock.
func (k *Keeper) askKeeper(ctx context.Context, node string, q handoverRequest) (r handoverReply, clock skewRange, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	text, _ := json.Marshal(q) // a request always marshals
	sent := k.cfg.Now()
	b, err := reply.Document[[]byte](k.cfg.Forwarder.CallPeer(ctx, node, &client.Call{Op: client.OpHandOverHistory, Past: &client.PastOptions{Cursor: string(text)}}))
	if err == nil {
		err = msgpack.Unmarshal(b, &r)
	}
	if err != nil {
		return r, clock, err
	}
	theirs := time.UnixMilli(r.NowMs) // read at some time during the call
	return r, skewRange{theirs.Sub(k.cfg.Now()), theirs.Sub(sent)}, nil
}

// inheritedSkewMs returns by how much the times in another node's copy of l are corrected. All replicas of a
// strong keyspace use the same timestamps.
func inheritedSkewMs(l *undolog.Log, clock skewRange) int64 {
	if isStrong(idOf(l)) || clock.allows(0, minSkew) {
		return 0
	}
	return clock.least.Milliseconds()
}

// ServeHandover executes client.OpHandOverHistory for another node.
func (k *Keeper) ServeHandover(ctx context.Context, c *client.Call) ([]byte, error) {
	var q handoverRequest
	if c.Past == nil || json.Unmarshal([]byte(c.Past.Cursor), &q) != nil {
		return nil, fmt.Errorf("%w: malformed request for the history of a keyspace", client.ErrBadRequest)
	}
	var l *undolog.Log
	if id := parseLogName(q.Log); k.store != nil {
		if isStrong(id) {
			k.follow(ctx, id.Name) // if this fails, the log is missing or not settled
		} else if r := k.cfg.Replicas.Get(id.Name); r != nil && q.Adopt {
			k.review(r, maxKeepers)
		}
		l = k.store.Log(q.Log)
	}
	if l == nil {
		return nil, fmt.Errorf("%w: node %s does not keep the history %s", client.ErrNotFound, k.cfg.Name, q.Log)
	}
	r, err := handoverReply{Inheriting: k.heirs.has(l)}, error(nil)
	if q.Below == math.MaxUint64 && !k.settled(ctx, l) {
		return nil, fmt.Errorf("%w: %w", client.ErrUnavailable, errNotSettled)
	}
	if r.Piece, err = l.Export(ctx, q.Below, q.UntilMs); err != nil {
		return nil, fmt.Errorf("%w: read the history %s: %w", client.ErrUnavailable, q.Log, err)
	}
	r.NowMs = k.cfg.Now().UnixMilli()
	return msgpack.Marshal(r)
}

// HandOver makes sure that other nodes have this node's histories, before it leaves the cluster. It
// gives up on a history if no other node can take it, and fails only if ctx ends.
func (k *Keeper) HandOver(ctx context.Context) error {
	if k.store == nil {
		return nil
	}
	pending := make(map[*undolog.Log][]string)
	for _, l := range k.store.Logs() {
		pending[l] = k.successors(l)
	}
	progress, progressAt := int64(0), time.Now()
	for time.Since(progressAt) < stallTimeout {
		var starts int64 // changes whenever a successor has copied a piece
		silent := make(map[string]bool)
		for l, nodes := range pending {
			own, _ := l.Reach()
			pending[l] = slices.DeleteFunc(nodes, func(node string) bool {
				if silent[node] {
					return false
				}
				ctx, cancel := context.WithTimeout(ctx, stallTimeout/4)
				defer cancel()
				r, clock, err := k.askKeeper(ctx, node, handoverRequest{Log: l.Name(), Adopt: true})
				if err != nil {
					silent[node] = ctx.Err() != nil
					return errors.Is(err, client.ErrNotFound)
				}
				starts += r.Reach.Start.ToMs
				return !r.Inheriting || r.Reach.Start.ToMs-inheritedSkewMs(l, clock) <= own.Start.ToMs
			})
			if len(pending[l]) == 0 {
				delete(pending, l)
			}
		}
		if len(pending) == 0 {
			return nil
		}
		if starts != progress {
			progress, progressAt = starts, time.Now()
		}
		if err := wait.Sleep(ctx, pollInterval); err != nil {
			return fmt.Errorf("hand over the history of keyspaces: %w", err)
		}
	}
	for l, nodes := range pending {
		k.cfg.Logger.Warn("leaving before these nodes have confirmed that they have the history of a keyspace", "keyspace", idOf(l).Name, "nodes", nodes)
	}
	return nil
}

// successors returns the nodes that keep the history of l once this node has left.
func (k *Keeper) successors(l *undolog.Log) (nodes []string) {
	id, others := idOf(l), k.otherKeepers(l)
	if isStrong(id) {
		servers := k.cfg.Strong.Servers(id.Name)
		return slices.DeleteFunc(others, func(node string) bool { return !slices.Contains(servers, node) })
	}
	for _, c := range k.keepers(id.Name) {
		if len(nodes) < minKeepers && slices.Contains(others, c.name) {
			nodes = append(nodes, c.name)
		}
	}
	return nodes
}
