package keyspace

import (
	"context"
	"fmt"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/reconcile"
)

// Before a node drops a replica, it asks other members whether they have all of the
// replica's data. Each member replies with a handoff acknowledgement, which describes
// that member's own replica:
//
//	[clock] [hash and count of the live cells] [whether all of it is on disk] [dots outside the clock]
//
// Version 0.5 and earlier do not send the last field; see [QuotaSuccessor.Confirms]. Readers ignore anything that follows these fields.

// maxIncs limits the number of clock entries in a handoff acknowledgement.
const maxIncs = 1 << 20

// An Inventory summarizes a replica's contents at one point in time. It may be copied.
type Inventory struct {
	clock *crdt.Clock
	cells reconcile.Sum // hash and count of the live cells
}

// Suspend(true) makes the keyspace reject local writes, and Suspend(false) makes it
// accept them again. An Inventory taken after Suspend(true) includes every write that
// was accepted.
func (k *Keyspace) Suspend(on bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.suspended = on
}

// Inventory returns a summary of the replica's current contents.
func (k *Keyspace) Inventory() Inventory {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.inventory()
}

func (k *Keyspace) inventory() Inventory {
	cells, _ := k.rep.Root()
	return Inventory{k.rep.Replica().Clock().Clone(), cells}
}

// HandoffAck returns a handoff acknowledgement, which is the encoded Inventory of this
// replica. Another node requests it before dropping its own replica, to check that no
// data would be lost. If this node has a disk, HandoffAck waits until everything in the
// inventory is persisted.
func (k *Keyspace) HandoffAck(ctx context.Context) ([]byte, error) {
	k.mu.Lock()
	if k.done {
		k.mu.Unlock()
		return nil, fmt.Errorf("%w: this node no longer has keyspace %s", client.ErrNotFound, k.name)
	}
	have, outside, ticket := k.inventory(), QuotaSuccessor{k}.outsideClock(), k.ticket
	failed := k.diskFailed || k.rep.Damaged()
	k.mu.Unlock()
	if failed {
		return nil, fmt.Errorf("%w: this node's replica of keyspace %s is damaged, so it cannot confirm that it has another node's data", client.ErrUnavailable, k.name)
	}
	if k.env.Writer != nil {
		if err := k.env.Writer.Wait(ctx, ticket); err != nil {
			return nil, fmt.Errorf("%w: cannot confirm that keyspace %s is on disk: %w", client.ErrUnavailable, k.name, err)
		}
	}
	e := crdt.NewEncoder()
	e.Clock(have.clock)
	e.Uint(have.cells.Hash)
	e.Uint(have.cells.Count)
	e.Bool(k.env.Writer != nil)
	e.Dots(outside)
	return e.Bytes(), nil
}

// knownDots returns all dots that the clock lists. It omits the dots of old
// incarnations whose entries the clock has deleted (see [crdt.Clock.Retired]).
func knownDots(clock *crdt.Clock) (dots crdt.Dots) {
	for _, inc := range clock.Incs() {
		dots = append(dots, clock.Entry(inc).Dots(inc)...)
	}
	return dots
}

// Unreplicated checks whether this replica can be dropped without losing data, given
// that one peer keeps its replica. It returns a description of what the peer lacks, or
// "" if the peer has everything. The argument own is this replica's inventory, and ack
// is the result of the peer's HandoffAck.
func (k *Keyspace) Unreplicated(own Inventory, ack []byte) (what string, err error) {
	d := crdt.NewDecoder()
	d.Reset(ack)
	theirs, durable, err := parseHandoffAck(d)
	if err != nil {
		return "", fmt.Errorf("parse a peer's confirmation that it has the data of keyspace %s: %w", k.name, err)
	}
	if k.env.Writer != nil && !durable {
		return "it stores data only in memory, while this node stores it on disk", nil
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	missing := theirs.clock.Missing(knownDots(own.clock))
	for _, inc := range k.index.Authors() {
		if theirs.clock.Retired(inc) { // the peer no longer tracks this old writer and treats its cells as deleted, but they are live here
			missing = missing.Union(crdt.DotsOf(k.index.DotsOf(inc)...))
		}
	}
	if len(missing) == 0 && theirs.cells != own.cells {
		missing = theirs.clock.Missing(k.provisional())
		if n := k.rep.BufferedCells(); n > 0 {
			return fmt.Sprintf("%d values are still waiting on this node for earlier writes that they depend on", n), nil
		}
	}
	if len(missing) > 0 {
		return fmt.Sprintf("it is missing %d writes", missing.Len()), nil
	}
	return "", nil
}

// parseHandoffAck reads the fields that all versions send.
func parseHandoffAck(d *crdt.Decoder) (i Inventory, durable bool, err error) {
	if i.clock, err = d.Clock(maxIncs); err != nil {
		return i, false, err
	}
	if i.cells.Hash, err = d.Uint(); err != nil {
		return i, false, err
	}
	if i.cells.Count, err = d.Uint(); err != nil {
		return i, false, err
	}
	durable, err = d.Bool()
	return i, durable, err
}

// provisional returns the dots of the provisional cells. These are live cells that an
// unfinished anti-entropy round delivered; their dots enter the clock only when the
// round completes. The caller must hold k.mu.
func (k *Keyspace) provisional() crdt.Dots {
	clock := k.rep.Replica().Clock()
	var dots []crdt.Dot
	for _, inc := range k.index.Authors() {
		e := clock.Entry(inc)
		for _, d := range k.index.DotsOf(inc) {
			if !e.Contains(d.Seq) {
				dots = append(dots, d)
			}
		}
	}
	return crdt.DotsOf(dots...)
}
