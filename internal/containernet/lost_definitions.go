package containernet

import (
	"context"
	"errors"
	"slices"

	"github.com/meshkv/meshkv/client"
)

// A missing definition normally means that the network was removed, but a restore from an older
// backup loses definitions too. The host's own record tells the two apart, because it is in the
// same keyspace. A host creates a network only after it has announced the binding, so a stored
// record without a binding that is ready must be older than the network.

// unannounced returns the bindings that the stored record of self lacks. It returns none if
// that record is unknown or missing, as it is after a force-leave.
func (d *daemon) unannounced(self Host) []Binding {
	d.rosterMu.Lock()
	hosts := d.hosts
	d.rosterMu.Unlock()
	if hosts == nil {
		return nil
	}
	e, _ := hosts.Get(hostPrefix + self.Name)
	stored, ok := decodeHost(e)
	if !ok || stored.Subnet != self.Subnet {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(self.Named.Networks), func(b Binding) bool {
		_, announced := stored.Named.find(b.Name)
		return announced
	})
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

// lostDefinitions returns the definitions of the host's networks that a restore has lost, given the stored ones.
func (d *daemon) lostDefinitions(stored []Definition) (lost []Definition) {
	self := d.self()
	for _, b := range d.unannounced(self) {
		if _, defined := findDefinition(stored, b.Name); b.Ready && !defined {
			lost = append(lost, Definition{Name: b.Name, Range: self.Named.Range, Internal: slices.Contains(self.Policy.Internal, b.Name)})
		}
	}
	return lost
}

var errDefinitionsPending = errors.New("the definitions of the networks are not complete yet")

// redefineLost writes the lost definitions again. Until it returns nil, the host must not replace its stored record.
func (d *daemon) redefineLost(ctx context.Context) error {
	stored, known := d.storedDefinitions()
	lost := d.lostDefinitions(stored)
	if len(lost) == 0 {
		return nil
	} else if !known {
		return errDefinitionsPending
	}
	for _, def := range lost {
		if err := putDefinition(ctx, d.ks, def); err != nil {
			return err
		}
		d.Logger.Info("defined a network again, which a restore had lost", "network", def.Name)
	}
	return errDefinitionsPending // until the watch has delivered them
}
