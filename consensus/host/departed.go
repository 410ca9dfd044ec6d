package host

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/consensus/placement"
)

// maxDeparted limits the records of servers that have left the cluster. A record lets a server
// that returns stay decommissioned. But identical replicas get new names in every rollout, and
// each health check asks all registered servers.
const maxDeparted = 16

// forgetDeparted deletes the oldest record beyond maxDeparted. The deletion triggers another
// round of the controller, and a failed one is retried in the next round.
func (c *controller) forgetDeparted(ctx context.Context, view *machine.View) {
	if len(c.servers) <= maxDeparted {
		return
	}
	records, _ := valuesOf(view, serversPrefix, func(m *machine.Entry) (*machine.Entry, error) { return m, nil }) // round has read them already
	records = slices.DeleteFunc(records, func(m *machine.Entry) bool { return !c.hasDeparted(strings.TrimPrefix(m.Key, serversPrefix)) })
	if len(records) <= maxDeparted {
		return
	}
	oldest := slices.MinFunc(records, func(a, b *machine.Entry) int { return cmp.Compare(a.Mod, b.Mod) })
	span := machine.Span{Key: oldest.Key}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	if _, err := c.r.Do(ctx, &machine.Txn{
		Compares: []machine.Compare{{Span: span, Target: machine.TargetMod, Relation: machine.Equal, Number: uint64(oldest.Mod)}},
		Then:     []machine.Op{&machine.Delete{Span: span}},
	}, machine.Request{}); err != nil {
		c.h.log.Debug("failed to delete the record of a server that has left", "key", oldest.Key, "err", err)
	}
}

// hasDeparted reports whether a server has left the cluster, and holds no replica.
func (c *controller) hasDeparted(server string) bool {
	if alive, since := c.h.cfg.Alive(server); alive || !since.IsZero() {
		return false
	}
	return !slices.ContainsFunc(c.entries, func(e Entry) bool {
		return !e.Keyspace.Removed && slices.ContainsFunc(e.Keyspace.Members, func(m placement.Replica) bool { return m.Server == server })
	})
}
