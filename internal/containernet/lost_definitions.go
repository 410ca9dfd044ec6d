package containernet

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/format/reply"
)

// A missing definition normally means that the network was removed, but a restore from an older
// backup loses definitions too. The host's own record tells the two apart, because it is in the
// same keyspace. A host creates a network only after it has announced the binding, so a stored
// record without a binding that is ready must be older than the network.

const (
	// historyLag is how long a change may take to reach the node that keeps the history.
	historyLag = time.Second
	// maxDeletionAge is how far back the history is searched for the deletion of a definition.
	maxDeletionAge = 30 * 24 * time.Hour
)

// unannounced returns the bindings of self that its stored record lacks. It returns none if
// that record is missing, as it is after a force-leave.
func unannounced(self Host, record client.Entry) []Binding {
	stored, ok := decodeHost(record)
	if !ok || stored.Subnet != self.Subnet {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(self.Named.Networks), func(b Binding) bool {
		_, announced := stored.Named.find(b.Name)
		return announced
	})
}

// awaitsAnnouncement reports whether the host must not create the network yet.
func (d *daemon) awaitsAnnouncement(self Host, network string) bool {
	d.rosterMu.Lock()
	defer d.rosterMu.Unlock()
	if d.hosts == nil {
		return false
	}
	record, _ := d.hosts.Get(hostPrefix + self.Name)
	return slices.ContainsFunc(unannounced(self, record), func(b Binding) bool { return b.Name == network && !b.Ready })
}

// bindingsDiffer reports whether a change of a host's record affects its named networks.
func bindingsDiffer(c client.MapChange) bool {
	bindings := func(e *client.Entry) []Binding {
		if e == nil {
			return nil
		}
		h, _ := decodeHost(*e)
		return h.Named.Networks
	}
	return !slices.EqualFunc(bindings(c.Prev), bindings(c.Next), func(a, b Binding) bool { return a.Name == b.Name })
}

// readDefinitions returns the stored definitions, and those of the networks of self that a restore has lost.
// It asks the agent, because the daemon's two maps learn of a restore at different times. It reads the
// record first, because announce writes that last.
func (d *daemon) readDefinitions(ctx context.Context, self Host) (stored, lost []Definition, err error) {
	record, err := d.ks.Get(ctx, hostPrefix+self.Name, nil)
	if err != nil && (!errors.Is(err, client.ErrNotFound) || temporary(err)) {
		return nil, nil, fmt.Errorf("read the record of this host: %w", err)
	}
	if stored, err = listDefinitions(ctx, d.ks); err != nil {
		return nil, nil, err
	}
	announced, _ := decodeHost(record)
	for _, b := range unannounced(self, record) {
		_, defined := findDefinition(stored, b.Name)
		recordIsOlder := announced.Named.Epoch < b.Since // otherwise the state directory is the outdated one
		if b.Ready && !defined && recordIsOlder {
			lost = append(lost, Definition{Name: b.Name, Range: self.Named.Range, Internal: slices.Contains(self.Policy.Internal, b.Name)})
		}
	}
	lost, err = d.withoutDeleted(ctx, self, lost)
	return stored, lost, err
}

// withoutDeleted removes the definitions whose deletion is in the keyspace's history. An undo, a
// rollback or an exact restore reverts the host's record too, but deletes a definition on purpose.
func (d *daemon) withoutDeleted(ctx context.Context, self Host, missing []Definition) ([]Definition, error) {
	if len(missing) == 0 {
		return nil, nil
	}
	if err := wait.Sleep(ctx, historyLag); err != nil {
		return nil, err
	}
	var lost []Definition
	for _, def := range missing {
		binding, _ := self.Named.find(def.Name)
		deleted, err := d.historyHas(ctx, definitionPrefix+def.Name, func(c client.PastChange) bool { return c.New == nil })
		if deleted { // in a history that ends before the binding, that was an earlier network with the name
			deleted, err = d.historyHas(ctx, hostPrefix+self.Name, func(c client.PastChange) bool { return epochBefore(c) >= binding.Since })
		}
		if err != nil {
			return nil, err
		}
		if !deleted {
			lost = append(lost, def)
		}
	}
	return lost, nil
}

// epochBefore returns the epoch that a host's record had before a change, or 0.
func epochBefore(c client.PastChange) uint64 {
	if c.Old == nil {
		return 0
	}
	h, _ := decodeHost(client.Entry{Key: c.Key, Value: c.Old.Value})
	return h.Named.Epoch
}

// historyHas reports whether the history has a matching change of a key.
func (d *daemon) historyHas(ctx context.Context, key string, match func(client.PastChange) bool) (bool, error) {
	for page := (client.PastOptions{Moment: client.Moment{Ago: maxDeletionAge}}); ; {
		past, err := reply.Document[client.Past](d.Agent.Call(ctx, &client.Call{Op: client.OpChangesSince, Keyspace: HostsKeyspace, Key: key, Past: &page}))
		if err != nil && (temporary(err) || ctx.Err() != nil) {
			return false, fmt.Errorf("read the history of the networks: %w", err)
		}
		if err != nil {
			d.Logger.Warn("cannot read the history of the networks; assuming that a restore has lost the missing ones", "err", err)
		}
		found := slices.ContainsFunc(past.Changes, func(c client.PastChange) bool { return c.Key == key && match(c) })
		if found || past.Next == "" {
			return found, nil
		}
		page.Cursor = past.Next
	}
}

// confirmRemoval reports whether a network that d.definitions lacks was removed, and not lost.
func (d *daemon) confirmRemoval(ctx context.Context, self Host, network string) (bool, error) {
	stored, lost, err := d.readDefinitions(ctx, self)
	_, exists := findDefinition(append(stored, lost...), network)
	return !exists && err == nil, err
}

// redefineLost writes the lost definitions again. Until it returns nil, the host must not replace its stored record.
func (d *daemon) redefineLost(ctx context.Context, self Host) error {
	if len(self.Named.Networks) == 0 {
		return nil
	}
	_, stale := d.hosts.Stale()
	_, lost, err := d.readDefinitions(ctx, self)
	if len(lost) > 0 && stale { // an outdated disk looks like a restore, and the peers may know of a removal
		return fmt.Errorf("%w: the agent has not synced with its peers", client.ErrJoining)
	}
	for _, def := range lost {
		if err := putDefinition(ctx, d.ks, def); err != nil {
			return err
		}
		d.Logger.Info("defined a network again, which a restore had lost", "network", def.Name)
	}
	return err
}
