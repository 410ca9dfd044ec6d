package route

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/oldmessage"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/internal/model/op"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/strongwrite"
	"github.com/meshkv/meshkv/node/strong"
)

// Strong returns the handle of a strong keyspace for an embedding application. All callers share
// one handle per name, and with it one default lease session, which lasts until Close.
func (r *Router) Strong(name string) (client.Strong, error) {
	h, err := r.strongHandle(strongKey{name: name})
	return h, r.ForApplication(err)
}

// A strongKey identifies one of the router's handles of a strong keyspace.
type strongKey struct {
	name     string
	forwards bool // the handle retries the calls that the router forwards, which any client may have made
}

func (r *Router) strongHandle(key strongKey) (client.Strong, error) {
	if err := client.CheckKeyspaceName(key.name); err != nil {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.strongHandles == nil {
		return nil, client.ErrDraining
	}
	h := r.strongHandles[key]
	if h == nil {
		var caller client.StrongCaller = applicationStrongCaller{r}
		if key.forwards {
			caller = r
		}
		h = client.NewStrong(caller, newHandle(target{router: r, name: key.name, strong: true}))
		r.strongHandles[key] = h
	}
	return h, nil
}

// Close revokes the lease sessions of the handles that Strong has returned, until ctx ends.
// The Raft replicas and the forwarder must still be running.
func (r *Router) Close(ctx context.Context) {
	r.mu.Lock()
	handles := r.strongHandles
	r.strongHandles = nil
	r.mu.Unlock()
	var wg sync.WaitGroup
	for _, h := range handles {
		wg.Go(func() {
			if err := h.Close(ctx); err != nil {
				r.cfg.Logger.Debug("failed to revoke this node's lease sessions during shutdown; they will expire by themselves", "keyspace", h.Name(), "err", err)
			}
		})
	}
	wg.Wait()
}

// StrongCall implements client.StrongCaller.
func (r *Router) StrongCall(ctx context.Context, keyspace string, c *client.StrongCall) (client.StrongReply, error) {
	return client.WholeEvents(c, func(c *client.StrongCall) (client.StrongReply, error) {
		reply, err := r.callStrong(ctx, &client.Call{Op: client.OpStrong, Keyspace: keyspace, Strong: c}, false)
		result, _ := reply.Document.(client.StrongReply)
		return result, err
	})
}

// callStrong executes client.OpStrong.
func (r *Router) callStrong(ctx context.Context, c *client.Call, fromPeer bool) (client.Reply, error) {
	name := c.Keyspace
	if err := client.CheckKeyspaceName(name); err != nil {
		return client.Reply{}, err
	}
	if c.Strong.Client != "" && r.cfg.ProtocolVersion() == 0 { // meshkv's first release does not support session owners, so omit the owner
		call, anonymous := *c, *c.Strong
		anonymous.Client, anonymous.Any = "", false
		call.Strong, c = &anonymous, &call
	}
	if !fromPeer && !r.awaitStrongExists(ctx, name) && !r.cfg.Strong.IsStrong(name) {
		if r.cfg.Strong.IsEventual(name) {
			return client.Reply{}, fmt.Errorf("%w: %s is eventual: transactions, sessions, locks and elections need a keyspace that was created with mode strong", client.ErrNeedsStrong, name)
		}
		return client.Reply{}, r.ConfirmMissing(ctx, name, fmt.Errorf("%w: %s", r.cfg.Replicas.MissingError(name), oldmessage.CreateStrong))
	}
	t := target{router: r, name: name, fromPeer: fromPeer, strong: true}
	if fromPeer {
		return t.Call(ctx, c)
	}
	return t.callStrong(ctx, c)
}

// awaitStrongExists reports whether the strong keyspace exists. If the name is unknown,
// it first waits until the node has received the list of keyspaces from a peer.
func (r *Router) awaitStrongExists(ctx context.Context, name string) bool {
	return r.cfg.Strong.Exists(name) || r.cfg.Replicas.AwaitDiscovery(ctx, name) == nil && r.cfg.Strong.Exists(name)
}

// ConfirmMissing returns missing, the error of a lookup that has not found a strong keyspace, if
// this node can vouch for it. Otherwise it returns client.ErrJoining.
func (r *Router) ConfirmMissing(ctx context.Context, name string, missing error) error {
	wasEventual := r.cfg.Strong.IsEventual(name)
	if err := r.checkKnowsStrong(ctx, name); err != nil {
		return err
	}
	if r.cfg.Strong.Exists(name) || !wasEventual && r.cfg.Strong.IsEventual(name) {
		return fmt.Errorf("%w: this node has only just learned of keyspace %s; retry", client.ErrJoining, name)
	}
	return missing
}

// checkKnowsStrong returns an error if this node has not heard of the keyspace, and cannot tell
// whether it exists. The error is transient, so that a map or a campaign that starts before the
// servers waits for them.
func (r *Router) checkKnowsStrong(ctx context.Context, name string) error {
	set := r.cfg.Replicas
	if r.cfg.Strong.IsStrong(name) || holdings.IsSystem(name) {
		return nil
	}
	if err := set.AwaitDiscovery(ctx, name); err != nil || set.Discover(name) {
		return err
	}
	// The nodes of a new cluster are synced shortly before they have a placement table.
	settling, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	for !r.cfg.Strong.KnowsAll() {
		if set.MemberList() != knowledge.Synced || wait.Sleep(settling, settlePollInterval) != nil {
			cause := "this node is not in contact with its cluster's servers"
			if r.cfg.Strong.AwaitsTable() {
				cause = "this server has not created or found a placement table"
			}
			return fmt.Errorf("%w: %s, and has not heard of strong keyspace %s; %w", client.ErrJoining, cause, name, op.ErrMayExist)
		}
	}
	set.Discover(name) // apply an entry that has arrived meanwhile
	return nil
}

// settleTimeout outlasts the 3 s for which a new server waits for an existing cluster, and the
// creation of its placement table. It ends before a client abandons an attempt, after 5 s, because
// a rejected write would then have an unknown outcome.
const settleTimeout, settlePollInterval = 4 * time.Second, 50 * time.Millisecond

// checkExpectation implements client.Call.ExpectStrong.
func (r *Router) checkExpectation(ctx context.Context, c *client.Call) error {
	if !c.ExpectStrong {
		return nil
	}
	if err := r.checkKnowsStrong(ctx, c.Keyspace); err != nil {
		return err
	}
	switch name := c.Keyspace; {
	case holdings.IsSystem(name), r.cfg.Strong.IsStrong(name):
	case r.cfg.Strong.IsEventual(name) && !isPartOfDeletePrefix(c):
		if !r.cfg.Strong.KnowsAll() { // a strong keyspace may have taken the name
			return fmt.Errorf("%w: this node is not in contact with its cluster's servers, and knows %s only as an eventual keyspace", client.ErrJoining, name)
		}
		return fmt.Errorf("%w: %s is eventual; open it with Keyspace, or use a keyspace that was created with mode strong", client.ErrNeedsStrong, name)
	case c.Changes() && !r.cfg.Replicas.Discover(name):
		return r.ConfirmMissing(ctx, name, fmt.Errorf("%w: %s", r.cfg.Replicas.MissingError(name), oldmessage.CreateStrong))
	}
	return nil
}

// isPartOfDeletePrefix reports whether client.DeletePrefix makes such a call. Released versions of
// "meshkv del --prefix" pass it a client.Strong for an eventual keyspace too.
func isPartOfDeletePrefix(c *client.Call) bool {
	switch c.Op {
	case client.OpList:
		return c.List != nil && c.List.KeysOnly
	case client.OpUpdate:
		return !slices.ContainsFunc(c.Steps, func(s client.Change) bool { return s.Verb != client.VerbDelete })
	}
	return c.Op == client.OpDelete
}

// createConfigured creates a missing strong keyspace if the node is configured to create it
// on first use, and otherwise reports that it is missing.
func (r *Router) createConfigured(ctx context.Context, name string) error {
	if !r.cfg.Strong.IsStrong(name) {
		return r.ConfirmMissing(ctx, name, r.cfg.Replicas.MissingError(name))
	}
	return r.cfg.CreateStrong(ctx, name)
}

// writesKeys reports whether c is a Put, a Delete or an Update.
func writesKeys(c *client.Call) bool {
	return c.Op == client.OpPut || c.Op == client.OpDelete || c.Op == client.OpUpdate
}

// writeStrong executes a Put, Delete or Update on a strong keyspace, by passing primitive
// calls to exec.
func (t *target) writeStrong(ctx context.Context, exec strongwrite.Executor, c *client.Call, o strongwrite.Options) (client.Reply, error) {
	if err := cmp.Or(c.Put.Check(client.ModeStrong), strong.CheckValue(c.Value, t.router.cfg.ProtocolVersion)); err != nil {
		return client.Reply{}, err
	}
	return strongwrite.Do(ctx, exec, c, o)
}

// forwardStrongWrite forwards a Put, Delete or Update as a primitive call with a request ID.
// That makes the write idempotent, so it can be retried at another server after a timeout.
func (t *target) forwardStrongWrite(ctx context.Context, c *client.Call) (client.Reply, error) {
	h, err := t.router.strongHandle(strongKey{name: t.name, forwards: true})
	if err != nil {
		return client.Reply{}, err
	}
	exec := func(ctx context.Context, call *client.StrongCall) (client.StrongReply, error) {
		return h.(client.StrongCaller).StrongCall(ctx, t.name, call) // assigns the request ID, and retries
	}
	return t.writeStrong(ctx, exec, c, strongwrite.Options{Legacy: t.router.cfg.ProtocolVersion() == 0})
}

// forwardStrongCall forwards client.OpStrong. Like forwardStrongWrite, it gives a write with the
// flag op.RouterRetries a request ID, if it has none, and retries it.
func (t *target) forwardStrongCall(ctx context.Context, c *client.Call) (reply client.Reply, err error) {
	if err := strong.CheckProtocol(c.Strong, t.router.cfg.ProtocolVersion); err != nil {
		return reply, err
	}
	if !c.Strong.Kind.Spec().Has(op.RouterRetries) || c.Strong.Request != "" || !c.Changes() {
		return t.send(ctx, c, false)
	}
	h, err := t.router.strongHandle(strongKey{name: t.name, forwards: true})
	if err == nil {
		reply.Document, err = h.(client.StrongCaller).StrongCall(ctx, t.name, c.Strong)
	}
	return reply, err
}
