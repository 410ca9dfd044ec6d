package client

import (
	"context"
	"time"
)

// An AccessChange grants permissions to a client of a secured cluster. Each permission
// names its target as KEYSPACE, KEYSPACE/PREFIX, or * for all keyspaces. Admin
// permission applies only to whole keyspaces.
type AccessChange struct {
	Read  []string `json:"read,omitempty"`
	Write []string `json:"write,omitempty"`
	Admin []string `json:"admin,omitempty"`
	// Only, if true, replaces all of the client's permissions with the listed ones. By
	// default, the listed permissions are added to the existing ones.
	Only bool `json:"only,omitempty"`
	// Token requests a new access token. The client's earlier tokens stay valid for one
	// more hour.
	Token bool `json:"token,omitempty"`
	// Valid is the lifetime of the new token, in whole seconds. Zero means that it
	// never expires.
	Valid time.Duration `json:"valid,omitempty"`
	// Undo withdraws the client's newest access token, and keeps the token that it has
	// replaced, which must still be valid. Valid is then the remaining lifetime of that
	// token. Undo cannot be combined with Token. Servers before version 0.5 reject it.
	Undo bool `json:"undo,omitempty"`
	// Secret is like Token, but supplies the text of the new access token, such as an existing
	// Consul ACL token. It must be a random UUID, at least 32 random hex digits, or 64 to 512 other
	// random characters, and no other client may have it. The reply does not contain it. If it
	// already is the client's newest token, that token stays, and Valid can only make it expire
	// sooner. Every member must run version 0.6 or later.
	Secret string `json:"secret,omitempty"`
}

// Access lists the permissions of one client of a secured cluster.
type Access struct {
	Name   string   `json:"name"`
	Read   []string `json:"read,omitempty"`
	Write  []string `json:"write,omitempty"`
	Admin  []string `json:"admin,omitempty"`
	Tokens int      `json:"tokens"`          // number of valid access tokens
	Token  string   `json:"token,omitempty"` // newly issued token; no node stores it, so it cannot be retrieved later
	// Expires is when the client's newest token expires, or zero if it never does.
	Expires time.Time `json:"expires,omitzero"`
	// ReplacedExpires is when the first of the replaced tokens that are still valid expires.
	// It is zero if there is none, or if the node runs version 0.4 or earlier.
	ReplacedExpires time.Time `json:"replaced_expires,omitzero"`
}

// String returns the client's name. It omits the token, so an Access is safe to log.
func (a Access) String() string { return "client " + a.Name }

// JoinTokenOptions configure [Client.NewJoinToken].
type JoinTokenOptions struct {
	Server bool          `json:"server,omitempty"` // admit servers (Raft voters) instead of plain members
	Valid  time.Duration `json:"valid,omitempty"`  // lifetime in whole seconds; 0 means no expiry
	Rotate bool          `json:"rotate,omitempty"` // invalidate all earlier join tokens; nodes that have joined stay
	Names  []string      `json:"names,omitempty"`  // extra host names for the certificates of the joining nodes
}

// A JoinToken lets machines join a secured cluster. Pass it to the new node as
// TOKEN@HOST.
type JoinToken struct {
	Token string
	Addr  string // mesh address of the server that issued the token
}

// String returns a placeholder, so that the secret is never logged.
func (t JoinToken) String() string { return "join token" }

// Clients lists the clients of a secured cluster and their permissions, sorted by name.
//
// Like the other methods that manage clients, join tokens and the certificate
// authority, it requires admin permission on all keyspaces and must be sent to a
// server. Other nodes return ErrDenied with a message that names the servers.
func (c *Client) Clients(ctx context.Context) ([]Access, error) {
	return documentOf[[]Access](c.Call(ctx, &Call{Op: OpClients}))
}

// ChangeAccess changes a client's permissions, creating the client if it does not
// exist. The client "local" stands for processes on a node's own machine that present
// no token.
func (c *Client) ChangeAccess(ctx context.Context, name string, change AccessChange) (Access, error) {
	return documentOf[Access](c.Call(ctx, &Call{Op: OpChangeAccess, Key: name, Access: &change}))
}

// RemoveClient revokes all permissions and access tokens of a client.
func (c *Client) RemoveClient(ctx context.Context, name string) error {
	return c.do(ctx, &Call{Op: OpRemoveClient, Key: name})
}

// RevokeNode makes all nodes refuse the named node, and removes it from the membership.
// A node with that name can rejoin only with a join token that is issued after the
// revocation. The error matches ErrNotFound if the server knows no such node, and
// ErrConflict if a strong keyspace would lose its quorum.
func (c *Client) RevokeNode(ctx context.Context, name string) error {
	return c.do(ctx, &Call{Op: OpRevokeNode, Key: name})
}

// RevokeOptions modify OpRevokeNode.
type RevokeOptions struct {
	// Force revokes a name even if it is unknown, or if a strong keyspace loses its quorum.
	Force bool `json:"force,omitempty"`
}

// ForceRevokeNode is RevokeNode with RevokeOptions.Force.
func (c *Client) ForceRevokeNode(ctx context.Context, name string) error {
	return c.do(ctx, &Call{Op: OpRevokeNode, Key: name, Revoke: &RevokeOptions{Force: true}})
}

// NewJoinToken issues a token with which machines can join the cluster.
func (c *Client) NewJoinToken(ctx context.Context, o JoinTokenOptions) (JoinToken, error) {
	return documentOf[JoinToken](c.Call(ctx, &Call{Op: OpJoinToken, Join: &o}))
}

// The steps of a certificate authority rotation, passed as the Key of
// OpRotateAuthority.
const (
	AuthorityRenew   = "renew"
	AuthorityReplace = "replace"
	AuthorityFinish  = "finish"
)

// RenewAuthority starts rotating the certificate authority (CA) of a secured cluster.
// All nodes get certificates from the new CA, and keep trusting the old CA until
// FinishAuthority. Access tokens stay valid; earlier join tokens do not.
func (c *Client) RenewAuthority(ctx context.Context) error {
	return c.do(ctx, &Call{Op: OpRotateAuthority, Key: AuthorityRenew})
}

// ReplaceAuthority is like RenewAuthority, for a CA whose key may have been stolen.
// Every node must join again with a new join token; FinishAuthority locks out the nodes
// that have not. Clients keep their permissions but need new access tokens.
func (c *Client) ReplaceAuthority(ctx context.Context) error {
	return c.do(ctx, &Call{Op: OpRotateAuthority, Key: AuthorityReplace})
}

// FinishAuthority completes a CA rotation: nodes stop trusting the old CA. It returns
// ErrConflict if no rotation is in progress, or if the rotation was started by
// RenewAuthority and some members have no certificate from the new CA yet.
func (c *Client) FinishAuthority(ctx context.Context) error {
	return c.do(ctx, &Call{Op: OpRotateAuthority, Key: AuthorityFinish})
}
