package client

import (
	"context"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/model/op"
)

const (
	// maxWaits limits how many calls of a Client may block at the node, so that the
	// connection keeps free slots for other calls, especially keep-alives. Further
	// calls poll instead of blocking.
	maxWaits = 512
	// closeTimeout is how long Close tries to revoke sessions. Any that remain expire
	// after their TTL.
	closeTimeout = time.Second
)

// Strong opens a strong keyspace. It does not contact the node, so a missing keyspace
// is reported by the handle's calls. The same name always yields the same handle, whose
// default session is shared by all of its users.
func (c *Client) Strong(ctx context.Context, name string) (Strong, error) {
	if _, err := c.Keyspace(ctx, name); err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.strong == nil {
		return nil, ErrClosed
	}
	h := c.strong[name]
	if h == nil {
		h = NewStrong(c, NewKeyspace(strongExpecter{c}, name))
		c.strong[name] = h
	}
	return h, nil
}

// A strongExpecter sets Call.ExpectStrong.
type strongExpecter struct{ client *Client }

func (s strongExpecter) Call(ctx context.Context, c *Call) (Reply, error) {
	marked := *c
	marked.ExpectStrong = true
	return s.client.Call(ctx, &marked)
}

func (s strongExpecter) Watch(ctx context.Context, c *Call) (Watch, error) {
	marked := *c
	marked.ExpectStrong = true
	return s.client.Watch(ctx, &marked)
}

// closeStrong closes all strong handles and revokes their sessions. If the client is
// disconnected, it does not wait for a connection.
func (c *Client) closeStrong() {
	c.mu.Lock()
	handles := c.strong
	c.strong = nil
	timeout := closeTimeout
	if c.conn == nil {
		timeout = 0
	}
	c.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	var wg sync.WaitGroup
	for _, h := range handles {
		wg.Go(func() {
			if err := h.Close(ctx); err != nil {
				c.opts.Logger.Debug("could not revoke the client's sessions on close; they will expire after their TTL", "keyspace", h.Name(), "err", err)
			}
		})
	}
	wg.Wait()
}

// Changes reports whether the call may modify the keyspace.
func (c *StrongCall) Changes() bool {
	switch spec := c.Kind.Spec(); {
	case spec.Effect != op.Varies:
		return spec.Effect != op.Read
	case spec.Scope == op.StrongTxn:
		return c.Txn != nil && c.Txn.Changes()
	}
	return c.Program != nil && c.Program.Writes()
}

// Changes reports whether either branch of the transaction contains a write.
func (t *Txn) Changes() bool {
	for _, ops := range [...][]TxnOp{t.Then, t.Else} {
		for i := range ops {
			if op := &ops[i]; op.Put != nil || op.Delete != nil || op.Txn != nil && op.Txn.Changes() {
				return true
			}
		}
	}
	return false
}

// StrongCall implements StrongCaller.
func (c *Client) StrongCall(ctx context.Context, keyspace string, call *StrongCall) (StrongReply, error) {
	if err := CheckKeyspaceAddress(keyspace); err != nil {
		return StrongReply{}, err
	}
	return WholeEvents(call, func(call *StrongCall) (StrongReply, error) {
		return documentOf[StrongReply](c.Call(ctx, &Call{Op: OpStrong, Keyspace: keyspace, Strong: call}))
	})
}

// CreateKeyspace implements StrongAdmin.
func (c *Client) CreateKeyspace(ctx context.Context, spec KeyspaceSpec) error {
	return c.do(ctx, &Call{Op: OpCreateKeyspace, Keyspace: spec.Name, Spec: &spec})
}

// RemoveKeyspace implements StrongAdmin.
func (c *Client) RemoveKeyspace(ctx context.Context, name string) error {
	return c.do(ctx, &Call{Op: OpRemoveKeyspace, Keyspace: name})
}

// StrongInfo implements StrongAdmin.
func (c *Client) StrongInfo(ctx context.Context, name string) (StrongInfo, error) {
	return documentOf[StrongInfo](c.Call(ctx, &Call{Op: OpStrongInfo, Keyspace: name}))
}

// AddVoter implements StrongAdmin.
func (c *Client) AddVoter(ctx context.Context, keyspace, server string) error {
	return c.do(ctx, &Call{Op: OpAddVoter, Keyspace: keyspace, Key: server})
}

// RemoveVoter implements StrongAdmin.
func (c *Client) RemoveVoter(ctx context.Context, keyspace, server string) error {
	return c.do(ctx, &Call{Op: OpRemoveVoter, Keyspace: keyspace, Key: server})
}

// Decommission implements StrongAdmin.
func (c *Client) Decommission(ctx context.Context, server string) error {
	return c.do(ctx, &Call{Op: OpDecommission, Key: server})
}

// RecoverKeyspace implements StrongAdmin.
func (c *Client) RecoverKeyspace(ctx context.Context, name, survivor string) (RecoveryReport, error) {
	return documentOf[RecoveryReport](c.Call(ctx, &Call{Op: OpRecoverKeyspace, Keyspace: name, Key: survivor}))
}

// CompareReplicas checks whether the replicas of a strong keyspace have identical
// contents. Older nodes return ErrBadRequest.
func (c *Client) CompareReplicas(ctx context.Context, keyspace string) (ReplicaComparison, error) {
	return documentOf[ReplicaComparison](c.Call(ctx, &Call{Op: OpCompareReplicas, Keyspace: keyspace}))
}

// TakeBack reverses Decommission: the server may host replicas again. It does not move
// any replica to the server immediately.
func (c *Client) TakeBack(ctx context.Context, server string) error {
	return c.do(ctx, &Call{Op: OpTakeBack, Key: server})
}
