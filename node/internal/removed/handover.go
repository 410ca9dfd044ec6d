package removed

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup"
	"github.com/meshkv/meshkv/internal/backup/original"
	"github.com/meshkv/meshkv/internal/base/coldsort"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/system"
)

// maxRecipients is how many nodes a leaving node asks to keep one removed keyspace.
const maxRecipients = 2 * keepers

// An offer is the argument of client.OpHandOverRemoved, as JSON in the call's cursor.
type offer struct {
	system.Generation
	Node  string        `json:"node"`
	Files []offeredFile `json:"files"`
	// Locks instead asks a voter of a keyspace that is about to be removed for [Keeper.ReserveEarly].
	Locks bool `json:"locks,omitempty"`
}

func (o *offer) call() *client.Call {
	text, _ := json.Marshal(o) // an offer always marshals
	return &client.Call{Op: client.OpHandOverRemoved, Keyspace: o.Name, Past: &client.PastOptions{Cursor: string(text)}}
}

// check validates the fields that become part of a file's path.
func (o *offer) check() error {
	if o.Mode != client.ModeEventual && o.Mode != client.ModeStrong {
		return fmt.Errorf("%w: a removed keyspace cannot have the mode %q", client.ErrBadRequest, o.Mode)
	}
	for _, f := range o.Files {
		if !f.Name.Valid() {
			return fmt.Errorf("%w: this version does not know the file %q of a removed keyspace", client.ErrBadRequest, f.Name)
		}
	}
	return system.CheckUserName(o.Name)
}

type offeredFile struct {
	Name   original.Name `json:"name"`
	Writes uint64        `json:"writes"`
	Erased int64         `json:"erased"`
}

// HandOver has other nodes fetch this node's files, before it leaves the cluster. The error names the
// removed keyspaces that a suitable node has failed to take.
func (k *Keeper) HandOver(ctx context.Context) error {
	for k.Saving() {
		if err := wait.Sleep(ctx, pollInterval); err != nil {
			return fmt.Errorf("wait for the copy of a removed keyspace: %w", err)
		}
	}
	if len(k.cfg.Directory.View().Others()) == 0 {
		return nil // the cluster ends with this node
	}
	var lost []string
	var cause error
	files := k.store.all()
	for _, r := range k.cfg.Registry.Removals("") {
		o := offer{Generation: system.GenerationOf(&r), Node: k.cfg.Name}
		for f, s := range files {
			if f.Generation == o.Generation {
				o.Files = append(o.Files, offeredFile{f.name, s.writes, s.erased})
			}
		}
		if len(o.Files) == 0 {
			continue
		}
		coldsort.SortFunc(o.Files, func(a, b offeredFile) int { return strings.Compare(string(a.Name), string(b.Name)) }) // the copy first
		switch err := k.offer(ctx, &o); {
		case err == nil, k.isRedundant(ctx, r, &o):
		case !k.mayBeTaken(o.Generation): // no retry would help
			k.cfg.Logger.Warn("leaving with the copy of a removed keyspace, because no other node is able to keep it", "keyspace", r.Name)
		default:
			lost, cause = append(lost, r.Name), err
		}
	}
	if len(lost) == 0 {
		return nil
	}
	return fmt.Errorf("%w: this node keeps removed keyspaces that no other node has taken: %s (%v); "+
		"retry when another node can take them, wait until 'meshkv keyspace ls --removed' no longer lists them, or give them up with 'meshkv leave --force'",
		client.ErrUnavailable, strings.Join(lost, ", "), cause)
}

// offer sends o to as many nodes as keep a copy. It succeeds if one of them has the files afterwards.
func (k *Keeper) offer(ctx context.Context, o *offer) error {
	call := o.call()
	taken, failure := 0, errors.New("no other node is able to keep them")
	for _, recipient := range k.recipients(o.Generation) {
		if _, err := k.cfg.Forwarder.CallPeer(ctx, recipient.Name, call); err != nil {
			failure = fmt.Errorf("node %s: %w", recipient.Name, err)
			continue
		}
		taken++
		if taken == keepers {
			break
		}
	}
	if taken > 0 {
		return nil
	}
	return failure
}

// recipients returns the nodes to which to offer the files of g, the best first.
func (k *Keeper) recipients(g system.Generation) (recipients []*peers.Member) {
	for _, m := range k.cfg.Directory.View().Others() {
		if canKeep(m) && (m.IsServer() || k.agentsMayKeep(g) && m.Holds(g.Name)) {
			recipients = append(recipients, m)
		}
	}
	coldsort.SortFunc(recipients, func(a, b *peers.Member) int {
		return compareSeniority(a.Record.Seniority, a.Name, b.Record.Seniority, b.Name)
	})
	return recipients[:min(len(recipients), maxRecipients)]
}

// agentsMayKeep reports whether the files of g may go to nodes other than servers.
func (k *Keeper) agentsMayKeep(g system.Generation) bool {
	return g.Mode != client.ModeStrong && !k.cfg.Secured()
}

// mayBeTaken reports whether some other member could take the files of g, now or once it has returned.
func (k *Keeper) mayBeTaken(g system.Generation) bool {
	return slices.ContainsFunc(k.cfg.Directory.View().Others(), func(m *peers.Member) bool {
		return m.Level >= protocol.RemovedHandover && (m.IsServer() || k.agentsMayKeep(g) && m.MayHold(g.Name))
	})
}

// isRedundant reports whether another node, such as one of version 0.5, has a copy that is as recent as
// the one in o.
func (k *Keeper) isRedundant(ctx context.Context, r client.RemovedKeyspace, o *offer) bool {
	own := o.Files[0]
	if own.Name != original.Copy || r.Mode == client.ModeEventual && own.Writes > r.Writes { // it may have late writes
		return false
	}
	records := []client.RemovedKeyspace{r}
	k.Locate(ctx, r.Name, records)
	return slices.ContainsFunc(records[0].Copies, func(c client.RemovedCopy) bool {
		return c.Node != k.cfg.Name && !c.Saving && c.Writes >= own.Writes
	})
}

// Take executes client.OpHandOverRemoved. It returns when this node has the offered files, or better ones.
func (k *Keeper) Take(ctx context.Context, c *client.Call) error {
	var o offer
	if c.Past == nil || json.Unmarshal([]byte(c.Past.Cursor), &o) != nil {
		return fmt.Errorf("%w: malformed offer of a removed keyspace", client.ErrBadRequest)
	}
	if err := o.check(); err != nil {
		return err
	}
	if o.Locks {
		_, err := k.reserveLive(o.Generation)
		return err
	}
	r := k.cfg.Registry.Removal(o.Generation)
	if r == nil || system.GenerationOf(r) != o.Generation {
		return errNoRecord(o.Generation)
	}
	for _, offered := range o.Files {
		if err := k.fetch(ctx, r, o.Node, offered); err != nil {
			return err
		}
	}
	if k.cfg.Leaving() { // its own handover may have missed the files
		return client.ErrDraining
	}
	return nil
}

// fetch copies a file of the removal r from another node, unless this node's is as recent.
func (k *Keeper) fetch(ctx context.Context, r *client.RemovedKeyspace, node string, offered offeredFile) error {
	f := file{system.GenerationOf(r), offered.Name}
	isNew := k.store.begin(f)
	switch own, _ := k.store.get(f); {
	case isNew:
	case own.saving:
		return fmt.Errorf("%w: the node is still saving the removed keyspace %s", client.ErrUnavailable, f.Name)
	case own.writes >= offered.Writes:
		return nil
	}
	call := func(ctx context.Context, c *client.Call) (client.Reply, error) {
		return k.cfg.Forwarder.CallPeer(ctx, node, c)
	}
	err := k.store.save(f, position{offered.Writes, offered.Erased}, func(w io.Writer) error {
		_, err := io.Copy(w, backup.ReadKept(ctx, call, r, offered.Name))
		return err
	})
	if err != nil && !isNew {
		return err
	}
	// This node may have finished erasures that the other one has not. An erasure of all keys from before
	// the removal would delete the file, although the replica was already clean.
	for _, e := range k.cfg.Registry.Erasures() {
		if err == nil && (len(e.Key) > 0 || e.Removed || e.At.After(r.At)) {
			err = k.eraseFrom(f, e)
		}
	}
	if err != nil {
		return errors.Join(err, k.store.delete(f))
	}
	return nil
}
