package replicas

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"sync"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/token"
	"github.com/meshkv/meshkv/keyspace"
)

// A consistency token identifies a set of writes that a read must reflect. Instead of
// listing the writes, a token can name the replica that issued it, by the node's
// incarnation and a replica ID (keyspace.Keyspace.ReplicaID). A node that receives such
// a token asks the issuing replica for its clock, to learn which writes to wait for.

// Tokens resolves the consistency tokens that name a replica. It is safe for concurrent use.
type Tokens struct {
	Name   string // of this node
	Index  *Index
	Owners *keyspace.Owners
	// Dial calls f with a client that is connected to the named node.
	Dial func(ctx context.Context, node string, f func(context.Context, *client.Client) error) error
}

// Known returns the encoded clock (the set of known writes) of the local replica with
// the given replica ID. Other nodes call it to learn which writes a consistency token
// stands for.
//
// Known ignores the generation in id and uses only the keyspace name. The generations
// may differ legitimately: a replica that was created before this node reached its
// cluster is moved to the cluster's generation later.
func (t *Tokens) Known(id string, replicaID uint32) ([]byte, error) {
	if t.Index.removed.has(replicaID) {
		return keyspace.KnowsNothing(), nil
	}
	name, _, _ := strings.Cut(id, "#")
	r, ok := t.Index.Load(name)
	if !ok {
		return nil, fmt.Errorf("%w: there is no replica of keyspace %s at node %s", client.ErrNotFound, id, t.Name)
	}
	return r.Keyspace.Known(replicaID)
}

// Inquire calls Known at the node that has or had the incarnation inc. It implements
// keyspace.Env.Inquire.
func (t *Tokens) Inquire(ctx context.Context, id string, inc crdt.Inc, replicaID uint32) (known []byte, err error) {
	node := t.Owners.Name(inc)
	if node == t.Name { // the token is from an earlier replica on this node
		return t.Known(id, replicaID)
	}
	err = t.Dial(ctx, node, func(ctx context.Context, c *client.Client) (err error) {
		known, err = c.Known(ctx, id, replicaID)
		return err
	})
	return known, err
}

// removedSince reports whether the keyspace was removed after the consistency token t
// was issued, and has not been created again. To find out, it compares the number of
// times that the keyspace has been removed (its generation) with the generation in t. A
// token made from a write's version counts as generation 0.
//
// There is one exception. If a node created the keyspace before it reached its cluster,
// its writes survive the removal and will recreate the keyspace. So if t came from such
// a node, removedSince asks whether that node has writes, and returns false if it does.
func (s *Set) removedSince(ctx context.Context, name string, t token.Token) bool {
	l, _ := s.Life(name)
	if !l.Removed || t.Generation >= l.Generation {
		return false
	}
	for _, p := range t.Parts {
		if !p.Provisional || s.cfg.Env.Owners.Name(p.Issuer.Inc) == s.cfg.Name {
			continue
		}
		if known, err := s.cfg.Tokens.Inquire(ctx, name, p.Issuer.Inc, p.Issuer.ID); err != nil || !bytes.Equal(known, keyspace.KnowsNothing()) {
			return false
		}
	}
	return true
}

// maxRemovedReplicas bounds removedReplicas, which is cleared when it reaches this size.
const maxRemovedReplicas = 4096

// removedReplicas holds the IDs of the replicas that this process dropped because their
// keyspace was removed. A client that presents a consistency token from one of these
// replicas need not wait, because the token's writes are gone. The zero value is ready
// to use, and it is safe for concurrent use.
type removedReplicas struct {
	mu  sync.Mutex // protects ids
	ids map[uint32]struct{}
}

func (r *removedReplicas) add(replicaID uint32) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ids == nil || len(r.ids) >= maxRemovedReplicas {
		r.ids = make(map[uint32]struct{})
	}
	r.ids[replicaID] = struct{}{}
}

func (r *removedReplicas) has(replicaID uint32) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	_, ok := r.ids[replicaID]
	return ok
}
