package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/node/internal/erasure"
	"github.com/meshkv/meshkv/node/internal/system"
)

// newEraser returns the component that erases past values.
func (n *Node) newEraser() *erasure.Eraser {
	return erasure.New(erasure.Config{
		Name:      n.cfg.Name,
		DataDir:   n.inDir(""),
		Store:     n.store,
		Writer:    n.writer,
		Registry:  n.registry,
		Replicas:  n.replicas,
		Strong:    n.strong,
		Mirrors:   n.mirrors,
		Ordered:   n.ordered,
		Removed:   n.removed,
		Directory: n.directory,
		Forwarder: n.forward,
		History:   n.history,
		Router:    n.router,
		IsRemoved: n.isRemoved,
		Now:       n.cfg.now,
		Logger:    n.log,
	})
}

// Erase makes every node erase the past values of a key; see [client.Client.Erase]. In a secured
// cluster, it works only at a server.
func (n *Node) Erase(ctx context.Context, keyspace, key string) (client.Erasure, error) {
	return n.erase(ctx, keyspace, key, false)
}

func (n *Node) erase(ctx context.Context, keyspace, key string, fromPeer bool) (client.Erasure, error) {
	if key == "" && !fromPeer { // a peer forwards an implied erasure
		return client.Erasure{}, fmt.Errorf("%w: the key to erase must not be empty", client.ErrBadRequest)
	}
	if fromPeer {
		x, err := n.eraser.Erase(ctx, keyspace, key, true)
		if err != nil {
			return client.Erasure{}, err
		}
		return erasure.Summary(x), nil
	}
	if err := n.checkMayAskMembers(); err != nil {
		return client.Erasure{}, err
	}
	unrecorded := n.historyLacks(ctx, keyspace, key)
	x, err := n.eraser.Erase(ctx, keyspace, key, false)
	if err != nil {
		return client.Erasure{}, err
	}
	report := n.eraser.Report(ctx, x)
	report.Unknown = unrecorded && !x.Live && !x.Removed
	return report, nil
}

// keySearchTimeout limits how long historyLacks may delay an erasure.
const keySearchTimeout = 3 * time.Second

// historyLacks reports whether a search of the change feed and the history finds no change of the key.
func (n *Node) historyLacks(ctx context.Context, keyspace, key string) bool {
	ctx, cancel := context.WithTimeout(ctx, keySearchTimeout)
	defer cancel()
	if recent, _ := n.History(ctx, keyspace, key, nil); len(recent.Events) > 0 { // fails for a strong keyspace
		return false
	}
	period := n.history.Retention(keyspace)
	if period <= 0 {
		period = client.DefaultHistory
	}
	past, _ := n.ChangesSince(ctx, keyspace, key, client.PastOptions{Moment: client.Moment{Ago: period}}) // fails if there is no history
	return ctx.Err() == nil && !slices.ContainsFunc(past.Changes, func(c client.PastChange) bool { return c.Key == key })
}

// checkMayAskMembers returns an error if the members would not tell this node about their erasures and copies.
func (n *Node) checkMayAskMembers() error {
	if n.Secured() && n.strong.Host() == nil {
		view := n.directory.View()
		advice := "use one of these: " + strings.Join(view.Servers(), ", ")
		if len(view.Servers()) == 0 {
			advice = "it reaches none of these: " + strings.Join(view.KnownServers(), ", ")
		}
		return fmt.Errorf("%w: this call must be sent to a server, and this node is not one; %s", client.ErrDenied, advice)
	}
	return nil
}

// EraseKeyspace removes a keyspace so that it cannot be restored, and erases all its values; see
// [client.Client.EraseKeyspace].
func (n *Node) EraseKeyspace(ctx context.Context, name string) (client.Erasure, error) {
	if err := n.admin.Refresh(ctx, name); err != nil {
		return client.Erasure{}, err
	}
	g, removed, err := n.eraser.Current(name)
	if err = cmp.Or(n.checkMayAskMembers(), err); err != nil {
		return client.Erasure{}, err
	}
	x := &system.Erasure{Generation: g, Removed: true}
	if removed {
		err = n.eraser.Record(ctx, x)
	} else {
		err = n.removeAndErase(ctx, x)
	}
	if err != nil {
		return client.Erasure{}, err
	}
	return n.eraser.DropRemovals(ctx, x)
}

// removeAndErase removes the keyspace of x. It records x first, so that no node saves a copy, and so
// that a crash cannot leave the keyspace removed but not erased.
func (n *Node) removeAndErase(ctx context.Context, x *system.Erasure) error {
	// x replaces the record of an earlier attempt, whose removal may have taken effect.
	repeated := slices.ContainsFunc(n.registry.Erasures(), func(old *system.Erasure) bool { return old.Destroys(x.Generation) })
	if err := n.eraser.Record(ctx, x); err != nil {
		return err
	}
	err := n.remove(ctx, x.Generation)
	if err != nil && !repeated && !errors.Is(err, client.ErrUnknownOutcome) {
		return errors.Join(err, n.registry.DeleteErasure(context.WithoutCancel(ctx), x))
	}
	return err
}

// Erasure reports the progress of an erasure; see [client.Client.Erasure].
func (n *Node) Erasure(ctx context.Context, keyspace, key string) (client.Erasure, error) {
	x, err := n.eraser.Latest(keyspace, key)
	if err = cmp.Or(n.checkMayAskMembers(), err); err != nil {
		return client.Erasure{}, err
	}
	return n.eraser.Report(ctx, x), nil
}

// executeErasure is the part of execute for erasures and removed keyspaces. A peer asks only for this
// node's own progress and copies.
func (n *Node) executeErasure(ctx context.Context, c *client.Call, fromPeer bool) (any, error) {
	switch c.Op {
	case client.OpErase:
		return n.erase(ctx, c.Keyspace, c.Key, fromPeer)
	case client.OpEraseKeyspace:
		return n.EraseKeyspace(ctx, c.Keyspace)
	case client.OpEraseRemoved:
		if err := n.checkMayAskMembers(); err != nil {
			return nil, err
		}
		return n.eraser.EraseRemoved(ctx, c.Keyspace)
	case client.OpRecordCopy:
		if strings.Contains(c.Key, "/") {
			return nil, n.removed.MarkRestored(c)
		}
		return nil, n.eraser.RecordCopy(ctx, c.Key, c.Keyspace)
	case client.OpErasure:
		if fromPeer {
			return client.Erasure{Nodes: []client.ErasureNode{n.eraser.Progress(c.Key)}}, nil
		}
		return n.Erasure(ctx, c.Keyspace, c.Key)
	case client.OpRemovedKeyspaces:
		if fromPeer {
			return n.removed.Local(c.Keyspace), nil
		}
		return n.RemovedKeyspaces(ctx, c.Keyspace)
	case client.OpInspectRemoved:
		kept, err := n.removed.Inspect(ctx, c, fromPeer)
		if err != nil {
			return nil, err
		}
		return json.Marshal(kept)
	}
	return n.removed.Read(c)
}
