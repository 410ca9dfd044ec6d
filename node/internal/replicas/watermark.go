package replicas

import (
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
)

// WatermarkTimeout bounds the total time that requests wait for a replica to reach a watermark.
// Writes that have not arrived by then are lost or behind a partition, and the node
// continues without them.
const WatermarkTimeout = time.Second

// maxWatermarks bounds the size of [Watermarks], which is cleared when it is full.
const maxWatermarks = 4096

// A Watermark is a read watermark: the newest state of a keyspace that this node has served
// from a remote replica. The zero Watermark means that there is nothing to wait for.
type Watermark struct {
	// Token is the consistency token that covers all those reads.
	Token client.Token
	// Peer is the node that served all of them, or "" if several nodes did.
	Peer string
	// Deadline is when requests stop waiting for Token. It is zero until a request
	// first waits.
	Deadline time.Time
}

// Watermarks holds the watermarks of the causally ordered keyspaces. It is safe for concurrent use.
type Watermarks struct {
	replicas *Set

	mu    sync.Mutex // protects marks, and orders the calls of flag
	marks map[string]Watermark
}

// NewWatermarks returns an empty set, which keeps [Replica.BehindWatermark] current in the given
// replicas, so that local reads need no lock.
func NewWatermarks(replicas *Set) *Watermarks {
	w := &Watermarks{replicas: replicas, marks: make(map[string]Watermark)}
	replicas.Subscribers.OnChange(func(r *Replica) {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.flag(r.ID.Name, w.marks[r.ID.Name].Token != "")
	})
	return w
}

// flag tells the local replica of a keyspace whether there is a watermark. The caller holds w.mu.
func (w *Watermarks) flag(keyspace string, pending bool) {
	if r := w.replicas.Get(keyspace); r != nil {
		r.BehindWatermark.Store(pending)
	}
}

// Get returns the watermark of keyspace.
func (w *Watermarks) Get(keyspace string) Watermark {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.marks[keyspace]
}

// StartWait is like Get, but first sets the deadline of the watermark if it has none.
func (w *Watermarks) StartWait(keyspace string) Watermark {
	w.mu.Lock()
	defer w.mu.Unlock()
	m, ok := w.marks[keyspace]
	if ok && m.Deadline.IsZero() {
		m.Deadline = time.Now().Add(WatermarkTimeout)
		w.marks[keyspace] = m
	}
	return m
}

// Advance records a read that the named peer served. The argument after is the
// consistency token that the read waited for, and the argument seen is the token in its
// reply. Advance must be called before the client gets the reply.
func (w *Watermarks) Advance(keyspace, peer string, after, seen client.Token) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if old := w.marks[keyspace]; old.Token != after {
		// The read did not wait for the current watermark, so merge both tokens. Join
		// fails only if dozens of replicas answered concurrently; in that case, keep
		// just the newest token.
		if both, err := old.Token.Join(seen); err == nil {
			seen = both
		}
		if old.Token != "" && old.Peer != peer {
			peer = ""
		}
	}
	if len(w.marks) >= maxWatermarks {
		clear(w.marks)
	}
	w.marks[keyspace] = Watermark{Token: seen, Peer: peer}
	w.flag(keyspace, true)
}

// Clear removes the watermark of a keyspace, provided that the watermark still equals
// the given token. Call it when the local replica has caught up with that token, or
// after giving up waiting for it.
func (w *Watermarks) Clear(keyspace string, token client.Token) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.marks[keyspace].Token != token {
		return
	}
	delete(w.marks, keyspace)
	w.flag(keyspace, false)
}
