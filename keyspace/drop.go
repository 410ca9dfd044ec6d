package keyspace

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/failpoint"
	"github.com/meshkv/meshkv/storage"
)

// Drop closes this node's replica and atomically deletes it from the store. Watches
// end, writes are rejected, and frames from peers are ignored. The returned function
// waits until the deletion is on disk.
//
// A keyspace with the same name may be opened before then. It starts empty, and its
// sequence numbers continue after this replica's, so that no write ID is used twice.
//
// Writes that no other node has are lost. If the keyspace lives on at other nodes, the
// caller must therefore complete an anti-entropy round with one of them first.
func (k *Keyspace) Drop() (wait func(context.Context) error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	var err error
	if !k.dropped {
		if k.tokens.provisional { // peers may move this replica's writes to a later generation
			k.env.rememberLastDot(anyGeneration(k.id), k.rep.Replica())
		}
		err = k.teardown(k.deleteFromStore)
	}
	ticket := k.ticket
	return func(ctx context.Context) error { return k.awaitDrop(ctx, ticket, err) }
}

// awaitDrop waits for the deletion from the store, which has returned ticket and err.
func (k *Keyspace) awaitDrop(ctx context.Context, ticket storage.Ticket, err error) error {
	k.feed.Wait()
	if k.env.Writer == nil {
		return nil
	}
	if err := cmp.Or(err, k.env.Writer.Wait(ctx, ticket)); err != nil {
		return fmt.Errorf("drop keyspace %s: %w", k.name, err)
	}
	failpoint.Hit("keyspace.drop.after-persist")
	return nil
}

func (k *Keyspace) deleteFromStore(w *storage.Writer) (storage.Ticket, error) { return w.Drop(k.id) }

// teardown closes the keyspace permanently and calls drop, unless it is nil, to remove it from the store.
// The caller must hold k.mu.
func (k *Keyspace) teardown(drop func(*storage.Writer) (storage.Ticket, error)) (err error) {
	k.env.rememberLastDot(k.id, k.rep.Replica())
	k.done, k.dropped = true, true
	k.detachUndoLog()
	k.acks.end()
	for _, l := range k.rep.Links() { // free the queued ops, which count toward the node's memory budget
		k.rep.LinkDown(l.Peer)
	}
	k.signal()
	k.feed.Close()
	failpoint.Hit("keyspace.drop.before-append")
	if k.env.Writer != nil && drop != nil {
		k.ticket, err = drop(k.env.Writer)
	}
	return err
}

// rememberLastDot records the last dot that this process issued in a keyspace that is
// being dropped or rebuilt, so that a later replica continues after it.
func (e *Env) rememberLastDot(id string, r *crdt.Replica) {
	if r.Seq() == 0 {
		return
	}
	e.lastDotsMu.Lock()
	defer e.lastDotsMu.Unlock()
	if e.lastDots == nil {
		e.lastDots = make(map[string]crdt.Dot)
	}
	e.lastDots[id] = crdt.Dot{Inc: r.Inc(), Seq: r.Seq()}
}

// lastSeq returns the last sequence number that the current incarnation issued in a
// dropped replica of keyspace id, or 0 if there is none.
func (e *Env) lastSeq(id string) (seq uint64) {
	e.lastDotsMu.Lock()
	same, provisional := e.lastDots[id], e.lastDots[anyGeneration(id)]
	delete(e.lastDots, anyGeneration(id))
	e.lastDotsMu.Unlock()
	for _, dot := range []crdt.Dot{same, provisional} {
		if dot.Inc == e.Writing() {
			seq = max(seq, dot.Seq)
		}
	}
	return seq
}

// anyGeneration returns the key in Env.lastDots that applies to the next replica of id's name.
func anyGeneration(id string) string {
	name, _, _ := strings.Cut(id, "#")
	return name + "#*"
}
