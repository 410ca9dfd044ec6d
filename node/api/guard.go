package api

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/audit"
	"github.com/meshkv/meshkv/internal/base/author"
	"github.com/meshkv/meshkv/internal/model/op"
	"github.com/meshkv/meshkv/trust"
)

// A guard is the client.Caller of one principal on a secured node. It checks the
// principal's permissions before it passes a call on. Clients of a secured node can
// reach the node only through a guard.
type guard struct {
	next      *service
	principal *principal
}

// Compile-time check that client.Right and trust.Right use the same numbers.
var (
	_ = [1]struct{}{}[int(client.RightRead)-int(trust.Read)]
	_ = [1]struct{}{}[int(client.RightWrite)-int(trust.Write)]
	_ = [1]struct{}{}[int(client.RightAdmin)-int(trust.Admin)]
)

// clusterScope is a placeholder keyspace name for checking the permissions of
// cluster-wide calls. It starts with "_" like a system keyspace, and so requires admin
// permission on all keyspaces.
const clusterScope = "_"

// keysOf returns the range of keys that a scope covers.
func keysOf(s *client.Scope) trust.Keys {
	switch s.End {
	case "":
		if s.Key == "" {
			return trust.Whole
		}
		return trust.Key(s.Key)
	case "\x00": // no upper bound
		return trust.Keys{From: s.Key}
	}
	return trust.Keys{From: s.Key, To: s.End}
}

// Call implements client.Caller.
func (g *guard) Call(ctx context.Context, c *client.Call) (client.Reply, error) {
	if err := g.check(ctx, c); err != nil {
		return client.Reply{}, err
	}
	if c.Op == client.OpPut && c.Put != nil && c.Put.Session != 0 && g.principal.permissions().owner() != "" {
		return g.putInSession(ctx, c)
	}
	if c.Op == client.OpChangeServices {
		return g.changeServices(ctx, c)
	}
	if s := g.principal.permissions(); s.name != "" && s.peer == 0 && c.Changes() {
		ctx = author.With(ctx, author.Author{Client: s.name})
	}
	r, err := g.next.Call(ctx, g.withOwner(c))
	if g.next.opts.Audit != nil && isAdminCall(c) {
		g.auditCall(c, err)
	}
	if erasure, ok := r.Document.(client.Erasure); ok {
		r.Document = g.principal.permissions().hideCopies(erasure)
	}
	if err != nil || c.Changes() {
		return r, err
	}
	if c.Waits() != 0 { // the permission may have been revoked while the call blocked
		if err := g.check(ctx, c); err != nil {
			return client.Reply{}, err
		}
	}
	if r.Document != nil {
		s := g.principal.permissions()
		s.redact(&r)
		s.hideSessionKeys(c, &r)
		s.hideServices(c, &r)
	}
	return r, nil
}

// check returns an error that matches client.ErrDenied if the principal may not make
// the call, and records the denial in the audit log.
func (g *guard) check(ctx context.Context, c *client.Call) error {
	err := g.evaluate(func(s *permissions) error { return g.decide(ctx, s, c) })
	if err != nil {
		g.auditDenial(c)
	}
	return err
}

// requireAnyPermission rejects a principal that has no permissions at all.
func (g *guard) requireAnyPermission() error {
	err := g.evaluate((*permissions).requireAny)
	if err != nil {
		g.next.opts.Audit.Deny(g.event("any", ""))
	}
	return err
}

// evaluate applies a rule to the principal's current permissions. It records a principal
// that passes only because the node is in permissive mode.
func (g *guard) evaluate(rule func(*permissions) error) error {
	s := g.principal.permissions()
	if s.strict != nil && rule(s.strict) != nil {
		g.next.unauthorized.record(g.principal, s, time.Now())
	}
	err := rule(s)
	if err != nil && s.unknown() && g.mayLackClients() {
		return errClientsNotSynced
	}
	return err
}

// A clientSyncer is a node that receives the records of clients from its peers.
type clientSyncer interface {
	MayLackClients(hasSome bool) bool
}

// mayLackClients reports whether the cluster may know a principal that this node does not.
func (g *guard) mayLackClients() bool {
	node, ok := g.next.node.(clientSyncer)
	if !ok {
		return false
	}
	hasSome := false
	g.principal.vault.Trust(func(store *trust.Store) {
		hasSome = slices.ContainsFunc(store.Records(), func(r *trust.Record) bool { return r.About == trust.AboutClient })
	})
	return node.MayLackClients(hasSome)
}

func (g *guard) decide(ctx context.Context, s *permissions, c *client.Call) error {
	required := c.Op.Spec().Scope
	switch {
	case required == op.ScopeSocket && s.via != viaSocket: // not even another server may act as this node
		return fmt.Errorf("%w: the operation %v is accepted only on the node's Unix socket", client.ErrDenied, c.Op)
	case s.all:
		return nil
	case s.peer != 0:
		return s.checkPeer(c)
	case c.Op == client.OpGet && c.Keyspace != "" && s.grants.AllowKey(trust.Read, c.Keyspace, c.Key): // fast path: a Get needs only read permission on its key
		return nil
	case required == op.ScopePeers, required == 0: // 0 means an unknown operation
		// Other nodes match on this text; see reply.IsUnknownOperation.
		return fmt.Errorf("%w: clients may not make this request: %v is for nodes of the cluster only, or is unknown to this node", client.ErrDenied, c.Op)
	}
	if err := s.requireAny(); err != nil {
		return err
	}
	if c.Op == client.OpMembers && c.Key != "" { // without the metadata, a Membership's filter would choose other owners than its peers do
		return s.requireNodeMeta()
	}
	if required == op.ScopeAnyClient || s.allowsBackup(c) {
		return nil
	}
	if required == op.ScopeService {
		return s.decideServiceCall(c)
	}
	if right := rightOnAnyKey(c); right != 0 {
		if s.allowsAnyKey(right, c.Keyspace) {
			return nil
		}
		return s.errMissing(right, c.Keyspace)
	}
	for _, scope := range c.Scopes() {
		keyspace := scope.Keyspace
		if keyspace == "" {
			keyspace = clusterScope
		}
		if right := trust.Right(scope.Right); !s.grants.Allow(right, keyspace, keysOf(&scope)) {
			return s.errMissingScope(c, right, keyspace, keysOf(&scope))
		}
	}
	if c.Op == client.OpRecordCopy && !strings.Contains(c.Key, "/") && !s.maySee(c.Key, "") { // with a slash, the origin has the name c.Keyspace
		return s.errMissing(trust.Read, c.Key)
	}
	if isAdminCall(c) && !anyNodeMayForward(c) && !g.next.isServer() {
		return g.next.errNotServer(ctx)
	}
	return nil
}

// isAdminCall reports whether c requires admin permission.
func isAdminCall(c *client.Call) bool {
	scope := c.Op.Spec().Scope
	onKeys := scope == op.ScopeKey || scope == op.ScopePrefix || scope == op.ScopeService
	if onKeys && c.Op != client.OpUndo { // never administrative; skip c.Scopes, which allocates
		return false
	}
	return slices.ContainsFunc(c.Scopes(), func(s client.Scope) bool { return s.Right == client.RightAdmin })
}

// anyNodeMayForward reports whether servers accept the administrative call c from a node that
// is not a server. Such a node can already change all data, so it may also create a keyspace and
// restore it. It may not push the keyspace's counters ahead of the clock, which could exhaust them.
// To leave, it must list the copies of removed keyspaces and hand over its own, but it may not read any.
func anyNodeMayForward(c *client.Call) bool {
	if c.Op == client.OpHandOverRemoved {
		return offersEventual(c)
	}
	if c.Op != client.OpStartEpoch {
		return c.Op == client.OpCreateKeyspace || c.Op == client.OpSupersede || c.Op == client.OpRemovedKeyspaces
	}
	e := c.Epoch
	if e == nil || e.Floor != 0 || e.Shadow {
		return false
	}
	// Counters advance by less than one per microsecond, so those of a backup are below its
	// time. The server rejects a time that is in the future.
	return e.Seen <= uint64(max(0, e.SeenAt.Add(maxCounterLead).UnixMicro()))
}

// offersEventual reports whether a client.OpHandOverRemoved offers the files of an eventual keyspace. Those
// of a strong one set the counters of its restore.
func offersEventual(c *client.Call) bool {
	var offer struct {
		Mode  client.Mode `json:"mode"`
		Locks bool        `json:"locks"`
	}
	return c.Past != nil && json.Unmarshal([]byte(c.Past.Cursor), &offer) == nil && offer.Mode == client.ModeEventual && !offer.Locks
}

// maxCounterLead is how far repeated restores and skewed clocks may have moved the counters of a
// backup ahead of its time, before restoring it requires a server.
const maxCounterLead = time.Hour

// event returns an audit log entry for a call by the guard's principal.
func (g *guard) event(call, keyspace string) audit.Event {
	v := g.principal
	e := audit.Event{Time: v.vault.Now(), Client: v.permissions().name, Via: string(v.via), Address: v.addr, Call: call, Keyspace: keyspace}
	if v.via == viaNode {
		e.Client = v.peer.Name
	}
	if client.CheckKeyspaceAddress(keyspace) != nil {
		e.Keyspace = "" // an invalid name is arbitrary client input; keep it out of the log
	}
	return e
}

// auditDenial records a denied call in the audit log.
func (g *guard) auditDenial(c *client.Call) {
	keyspace := c.Keyspace
	if c.Op.Spec().Scope == op.ScopeService {
		keyspace = client.ServicesKeyspace
	}
	e := g.event(c.Op.String(), keyspace)
	e.Subject = auditSubject(c)
	g.next.opts.Audit.Deny(e)
}

// auditCall records an administrative call in the audit log.
func (g *guard) auditCall(c *client.Call, err error) {
	e := g.event(c.Op.String(), c.Keyspace)
	e.Subject, e.Detail = auditSubject(c), auditDetail(c)
	g.record(e, err)
}

// auditAction records an administrative action that is not a client.Call.
func (g *guard) auditAction(call, keyspace string, err error) { g.record(g.event(call, keyspace), err) }

func (g *guard) record(e audit.Event, err error) {
	if e.Outcome = "done"; err != nil {
		e.Outcome = "failed"
	}
	g.next.opts.Audit.Note(e)
}

// rightOnAnyKey returns the permission that a strong call requires on some part of its
// keyspace, if the call is not tied to a key. It returns 0 for all other calls.
func rightOnAnyKey(c *client.Call) trust.Right {
	if c.Op != client.OpStrong {
		return 0
	}
	switch c.Strong.Kind.Spec().Scope {
	case op.StrongAnyReadable:
		return trust.Read
	case op.StrongAnyWritable:
		return trust.Write
	}
	return 0
}

// isServer reports whether this node is a server. Only servers execute administrative
// calls.
func (s *service) isServer() bool { return s.opts.Security.ID().Kind == trust.Server }

// errNoAuthority returns the error for a call that needs the CA's key, which this node does not
// have. On a server, the error names no alternative, because the member list does not show which
// servers have the key.
func (s *service) errNoAuthority(ctx context.Context) error {
	if !s.isServer() {
		return s.errNotServer(ctx)
	}
	v, replaced := s.opts.Security, false
	v.Trust(func(store *trust.Store) { replaced = store.Replaced(trust.HashOf(v.Identity().Authority())) })
	if replaced {
		return fmt.Errorf("%w: \"meshkv ca rotate\" has replaced this server's CA; use the server on which that command ran, "+
			"or stop this agent and run the join command for servers that it printed. If every server with the new CA is lost, run 'meshkv ca rotate' here", client.ErrDenied)
	}
	return fmt.Errorf("%w: this server lacks the CA's key; use another server, or copy security/authority.pem from one and restart this agent", client.ErrDenied)
}

// errNotServer returns the error for an administrative call that reached a node that is
// not a server. The error names the servers to use instead. The node does not forward
// the call, so that admin credentials are never passed on to other machines.
func (s *service) errNotServer(ctx context.Context) error {
	members, err := queryNode[[]client.Member](ctx, s, client.OpMembers)
	if err != nil {
		return err
	}
	var servers []string
	for _, m := range members {
		for _, role := range m.Roles {
			if role == serverRole && m.Status == client.MemberAlive {
				servers = append(servers, m.Name)
			}
		}
	}
	if len(servers) == 0 {
		return fmt.Errorf("%w: administrative calls must be sent to a server, and none is alive; check \"meshkv members\"", client.ErrUnavailable)
	}
	return fmt.Errorf("%w: administrative calls must be sent to a server, and this node is not one; use one of these: %s", client.ErrDenied, strings.Join(servers[:min(len(servers), 5)], ", "))
}

// serverRole is the value in Member.Roles that marks a server.
const serverRole = "server"
