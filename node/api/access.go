package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/coldsort"
	"github.com/meshkv/meshkv/internal/base/features"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/trust"
	"github.com/meshkv/meshkv/trust/vault"
)

const (
	// replacedTokenGrace is how long an access token stays valid after it was replaced.
	replacedTokenGrace = trust.ReplacementGrace
	// maxTokensPerClient limits the access tokens of one client. Issuing another one
	// drops the oldest.
	maxTokensPerClient = 4
)

// administer executes the calls that manage the clients, tokens and CA of a secured
// cluster. Changes succeed only on servers, because they are stored as records signed
// with the CA's key, which only servers have.
func (s *service) administer(ctx context.Context, c *client.Call) (r client.Reply, err error) {
	switch c.Op { // these also run on an unsecured cluster
	case client.OpAttest:
		return s.attest(c)
	case client.OpVerifier:
		return s.verifier(c)
	case client.OpBackupSecurity:
		return s.backupSecurity(c)
	case client.OpRestoreSecurity:
		return s.restoreSecurity(ctx, c)
	}
	v := s.opts.Security
	if v == nil {
		return r, fmt.Errorf("%w: this cluster is not secured, so it has no clients, access tokens or join tokens; create a secured cluster with \"meshkv init\"", client.ErrBadRequest)
	}
	switch c.Op {
	case client.OpClients:
		r.Document = clients(v)
	case client.OpChangeAccess:
		if err = cmp.Or(s.checkLifetime(c.Access.Valid), s.checkServiceGrants(c.Access), s.checkSecret(c.Key, c.Access.Secret)); err == nil {
			r.Document, err = changeAccess(v, c.Key, *c.Access)
		}
	case client.OpRemoveClient:
		err = revoke(v, trust.AboutClient, c.Key)
	case client.OpRevokeNode:
		if c.Key == v.ID().Name {
			return r, fmt.Errorf("%w: a server cannot revoke itself; send the request to another server", client.ErrConflict)
		}
		if forced := c.Revoke != nil && c.Revoke.Force; !forced && s.opts.CheckRevocation != nil && v.Authority() != nil {
			if err := s.opts.CheckRevocation(ctx, c.Key); err != nil {
				return r, err
			}
		}
		err = revoke(v, trust.AboutNode, c.Key)
	case client.OpRotateAuthority:
		if !isAuthorityStep(c.Key) || s.opts.RotateAuthority == nil {
			return r, fmt.Errorf("%w: the CA rotation step must be one of %s", client.ErrBadRequest, strings.Join(authoritySteps, ", "))
		}
		err = s.opts.RotateAuthority(ctx, c.Key)
	case client.OpJoinToken:
		r.Document, err = s.joinToken(ctx, v, *c.Join)
	default:
		err = errUnsupported(c.Op)
	}
	switch {
	case errors.Is(err, vault.ErrNoAuthority):
		err = s.errNoAuthority(ctx)
	case errors.Is(err, trust.ErrFull):
		err = fmt.Errorf("%w: %w", client.ErrFull, err)
	case errors.Is(err, trust.ErrClock):
		err = fmt.Errorf("%w: %w", client.ErrConflict, err)
	case errors.Is(err, trust.ErrName), errors.Is(err, trust.ErrGrant), errors.Is(err, trust.ErrRecord):
		err = fmt.Errorf("%w: %w", client.ErrBadRequest, err)
	}
	return r, err
}

// checkLifetime rejects a token lifetime that is negative or not in whole seconds. It
// also fails if this node's clock is too unreliable to compute the expiry time. 0 means
// that the token does not expire.
func (s *service) checkLifetime(valid time.Duration) error {
	if valid < 0 || valid%time.Second != 0 {
		return fmt.Errorf("%w: token lifetime %v is invalid: use whole seconds, or 0 for a token that does not expire", client.ErrBadRequest, valid)
	}
	if valid == 0 || s.opts.CheckClock == nil {
		return nil
	}
	return s.opts.CheckClock()
}

// checkSecret rejects a weak secret for the named client, and any secret while some member
// would deny the requests that carry it. An empty secret means that none was supplied.
func (s *service) checkSecret(name, secret string) error {
	if secret == "" {
		return nil
	}
	if err := trust.CheckSecret(secret, s.opts.Security.Now()); err != nil {
		return fmt.Errorf("%w: %w; supply a random UUID, or the output of \"openssl rand -hex 32\"", client.ErrBadRequest, err)
	}
	if name == secret {
		return fmt.Errorf("%w: the secret is also the client's name, which is public; choose another name", client.ErrBadRequest)
	}
	if s.opts.ProtocolVersion() < protocol.SuppliedSecrets {
		return fmt.Errorf("%w: a supplied secret requires meshkv %s on every member; upgrade the members that 'meshkv status' lists as older",
			client.ErrNotUpgraded, protocol.Version(protocol.SuppliedSecrets))
	}
	return nil
}

// authoritySteps are the valid values of Key in client.OpRotateAuthority.
var authoritySteps = []string{client.AuthorityRenew, client.AuthorityReplace, client.AuthorityFinish}

func isAuthorityStep(key string) bool { return slices.Contains(authoritySteps, key) }

// accessOf converts the signed record of a client's permissions and tokens to the
// description that the API returns.
func accessOf(record *trust.Statement, now time.Time) client.Access {
	a := client.Access{Name: record.Name}
	of := map[trust.Right]*[]string{trust.Read: &a.Read, trust.Write: &a.Write, trust.Admin: &a.Admin}
	for _, g := range record.Grants {
		*of[g.Right] = append(*of[g.Right], g.String())
	}
	for i, c := range record.Credentials {
		if record.Accepts(i, now) {
			a.Tokens++
			ends, replaced := time.Unix(int64(c.Until), 0).UTC(), i < len(record.Credentials)-1 && c.Until != 0
			if replaced && (a.ReplacedExpires.IsZero() || ends.Before(a.ReplacedExpires)) {
				a.ReplacedExpires = ends
			}
		}
		if i == len(record.Credentials)-1 && c.Until != 0 {
			a.Expires = time.Unix(int64(c.Until), 0).UTC()
		}
	}
	return a
}

func clients(v *vault.Vault) []client.Access {
	all := []client.Access{}
	v.Trust(func(s *trust.Store) {
		for _, r := range s.Records() {
			if r.About != trust.AboutClient || len(all) > 0 && all[len(all)-1].Name == r.Name { // skip duplicates too: during a CA rotation, a client has one record from each CA
				continue
			}
			if record, ok := s.Client(r.Name); ok {
				all = append(all, accessOf(&record, v.Now()))
			}
		}
	})
	return all
}

// changeAccess applies change to the named client, and signs a new record of the
// client's permissions and tokens.
func changeAccess(v *vault.Vault, name string, change client.AccessChange) (client.Access, error) {
	var grants trust.Grants
	for right, texts := range map[trust.Right][]string{trust.Read: change.Read, trust.Write: change.Write, trust.Admin: change.Admin} {
		for _, text := range texts {
			g, err := trust.ParseGrant(right, text)
			if err != nil {
				return client.Access{}, err
			}
			grants = append(grants, g)
		}
	}
	change.Token = change.Token || change.Secret != ""
	if name == localClient && change.Token {
		return client.Access{}, fmt.Errorf("%w: the client name %s is reserved for callers without an access token, so none can be issued for it; grant it permissions without requesting one, or choose another name", client.ErrBadRequest, name)
	}
	if change.Undo && change.Token {
		return client.Access{}, fmt.Errorf("%w: one request cannot both issue and withdraw an access token", client.ErrBadRequest)
	}
	if change.Valid != 0 && !change.Token && !change.Undo {
		return client.Access{}, fmt.Errorf("%w: a token lifetime was given, but no new access token was requested; request a token, or omit the lifetime", client.ErrBadRequest)
	}
	var token string
	var unchanged *trust.Statement
	signed, err := v.Change(func(s *trust.Store, a *trust.Authority) (*trust.Record, error) {
		now := v.Now()
		before := s.ClientFor(a, name)
		record := before
		if change.Undo {
			if err := withdrawNewestToken(&record, change.Valid, now); err != nil {
				return nil, err
			}
		}
		record = trust.Statement{About: trust.AboutClient, Name: name, Grants: slices.Clone(record.Grants), Credentials: validCredentials(&record, now)}
		if change.Only {
			record.Grants = nil
		}
		record.Grants = append(record.Grants, grants...)
		coldsort.SortFunc(record.Grants, func(a, b trust.Grant) int {
			return cmp.Or(cmp.Compare(a.Right, b.Right), cmp.Compare(a.Keyspace, b.Keyspace), cmp.Compare(a.Prefix, b.Prefix))
		})
		record.Grants = slices.Compact(record.Grants)
		var err error
		if change.Secret != "" {
			err = addSuppliedToken(s, &record, change, now)
		} else if change.Token {
			issued := trust.NewAccessToken(a.Hash)
			token, err = issued.Text(), addToken(&record, issued, change.Valid, now)
		}
		if err != nil {
			return nil, err
		}
		if len(record.Grants) == 0 {
			return nil, fmt.Errorf("%w: client %s has no permissions yet; grant some with --read, --write or --admin", client.ErrBadRequest, name)
		}
		// During the replacement of a stolen CA, the record in effect may not be the one before this change.
		effective, _ := s.Client(name)
		overrides := change.Only && change.Secret == "" // it must also remove the permissions that this server has missed
		if !overrides && sameAccess(&record, &before, now) && sameAccess(&record, &effective, now) {
			unchanged = &before
			return nil, errUnchanged
		}
		return s.Change(a, record, now)
	})
	if errors.Is(err, errUnchanged) {
		return accessOf(unchanged, v.Now()), nil
	} else if err != nil {
		return client.Access{}, err
	}
	access := accessOf(&signed.Statement, v.Now())
	access.Token = token
	return access, nil
}

func validCredentials(record *trust.Statement, now time.Time) (valid []trust.Credential) {
	for i, c := range record.Credentials {
		if record.Accepts(i, now) {
			valid = append(valid, c)
		}
	}
	return valid
}

func sameAccess(a, b *trust.Statement, now time.Time) bool {
	return slices.Equal(a.Grants, b.Grants) && slices.Equal(validCredentials(a, now), validCredentials(b, now))
}

// errUnchanged ends a repeated change without a new record. That would close the client's connections,
// and supersede any newer record that this server has not received yet.
var errUnchanged = errors.New("the client is unchanged")

// addToken makes token the newest credential of record, and starts the grace period of the others.
func addToken(record *trust.Statement, token trust.AccessToken, valid time.Duration, now time.Time) error {
	cert, err := token.Certificate()
	if err != nil {
		return err
	}
	grace := uint64(now.Add(replacedTokenGrace).Unix())
	for i := range record.Credentials {
		if c := &record.Credentials[i]; c.Until == 0 || c.Until > grace {
			c.Until = grace
		}
	}
	credential := trust.Credential{Secret: token.Secret(), Key: trust.KeyOf(cert.Leaf)}
	if valid > 0 {
		credential.Until = uint64(now.Add(valid).Unix())
	}
	record.Credentials = append(record.Credentials[max(0, len(record.Credentials)-maxTokensPerClient+1):], credential)
	return nil
}

// addSuppliedToken is like addToken for change.Secret. If that already is the newest credential,
// change.Valid can only make it expire sooner, so that repeating a change has no effect.
func addSuppliedToken(s *trust.Store, record *trust.Statement, change client.AccessChange, now time.Time) error {
	token, err := trust.SuppliedAccessToken(change.Secret)
	if err != nil {
		return err
	}
	if owner, ok := s.ClientWith(token.Secret(), now); ok && owner.Name != record.Name {
		return fmt.Errorf("%w: client %s already has this secret; supply another one, or first run \"meshkv token rm %[2]s\"", client.ErrConflict, owner.Name)
	}
	same := func(c trust.Credential) bool { return c.Secret == token.Secret() }
	if before, _ := s.Client(record.Name); len(before.Credentials) > 0 && same(before.Credentials[len(before.Credentials)-1]) {
		expiresInTime := func(c trust.Credential) bool { return c.Until != 0 && c.Until <= uint64(now.Add(change.Valid).Unix()) }
		if i := slices.IndexFunc(record.Credentials, same); i >= 0 && (change.Valid == 0 || expiresInTime(record.Credentials[i])) {
			return nil
		}
	}
	record.Credentials = slices.DeleteFunc(record.Credentials, same)
	return addToken(record, token, change.Valid, now)
}

// withdrawNewestToken removes the last credential of record, and makes the one before it
// expire after valid, or never if valid is 0. It does not revive an expired credential.
func withdrawNewestToken(record *trust.Statement, valid time.Duration, now time.Time) error {
	previous := len(record.Credentials) - 2
	if previous < 0 || !record.Accepts(previous, now) {
		return fmt.Errorf("%w: client %s has no replaced access token that is still valid; give its newest token to the applications", client.ErrConflict, record.Name)
	}
	record.Credentials = slices.Clone(record.Credentials[:previous+1])
	record.Credentials[previous].Until = 0
	if valid != 0 {
		record.Credentials[previous].Until = uint64(now.Add(valid).Unix())
	}
	return nil
}

// revoke signs the revocation of a client, a node's certificate, or all join tokens.
func revoke(v *vault.Vault, about trust.Subject, name string) error {
	_, err := v.Change(func(s *trust.Store, a *trust.Authority) (*trust.Record, error) {
		if _, known := s.Client(name); about == trust.AboutClient && !known {
			return nil, fmt.Errorf("%w: there is no client %.64q in this cluster", client.ErrNotFound, name)
		}
		return s.RevokeAsOf(a, about, name, v.Now())
	})
	return err
}

func (s *service) joinToken(ctx context.Context, v *vault.Vault, o client.JoinTokenOptions) (client.JoinToken, error) {
	authority := v.Authority()
	if authority == nil {
		return client.JoinToken{}, vault.ErrNoAuthority
	}
	if !features.Server { // the enrolled node would find no server to renew its certificate
		return client.JoinToken{}, fmt.Errorf("%w: this node was built without the Raft server; create the join token at a server, or give the new node the CA file", client.ErrDenied)
	}
	spec := trust.JoinToken{Kind: trust.Member, Life: o.Valid, Names: o.Names}
	if o.Server {
		spec.Kind = trust.Server
	}
	if err := s.checkLifetime(o.Valid); err != nil {
		return client.JoinToken{}, err
	}
	if err := trust.CheckNames(o.Names); err != nil {
		return client.JoinToken{}, fmt.Errorf("%w: %w", client.ErrBadRequest, err)
	}
	if o.Rotate {
		if err := revoke(v, trust.AboutJoins, ""); err != nil {
			return client.JoinToken{}, err
		}
	}
	v.Trust(func(s *trust.Store) {
		spec.Number, spec.LastRevocation = s.Revocations(trust.AboutJoins, ""), s.LastRevocation()
	})
	token, err := authority.JoinToken(spec, v.Now())
	if err != nil {
		return client.JoinToken{}, err
	}
	status, err := queryNode[client.Status](ctx, s, client.OpStatus)
	return client.JoinToken{Token: token.Text(), Addr: cmp.Or(status.MeshName, status.MeshAddr)}, err
}

func (s *Server) postClient(ctx context.Context, w http.ResponseWriter, r *http.Request, c *call, q *query) error {
	var req clientBody
	if err := s.readJSON(w, r, c, q, &req, `{"read":["KEYSPACE"],"write":["KEYSPACE/PREFIX"],"token":true}`); err != nil {
		return err
	}
	change := req.AccessChange
	change.Valid = time.Duration(req.Valid)
	w.Header().Set("Cache-Control", "no-store")
	return s.respond(ctx, w, q, &client.Call{Op: client.OpChangeAccess, Key: c.key, Access: &change})
}

func (s *Server) postRevoke(ctx context.Context, w http.ResponseWriter, _ *http.Request, c *call, q *query) error {
	o := client.RevokeOptions{Force: q.bool("force")}
	if err := q.finish(); err != nil {
		return err
	}
	if _, err := s.Call(ctx, &client.Call{Op: client.OpRevokeNode, Key: c.key, Revoke: &o}); err != nil {
		return err
	}
	return writeJSON(w, revokedJSON{c.key})
}

func (s *Server) postJoinToken(ctx context.Context, w http.ResponseWriter, r *http.Request, c *call, q *query) error {
	var req joinTokenBody
	if err := s.readJSON(w, r, c, q, &req, `{"server":true,"valid":"1h"}`); err != nil {
		return err
	}
	o := client.JoinTokenOptions{Server: req.Server, Valid: time.Duration(req.Valid), Rotate: req.Rotate, Names: req.Names}
	reply, err := s.Call(ctx, &client.Call{Op: client.OpJoinToken, Join: &o})
	if err != nil {
		return err
	}
	token, _ := reply.Document.(client.JoinToken)
	w.Header().Set("Cache-Control", "no-store")
	return writeJSON(w, joinTokenJSON{Token: token.Token, Addr: token.Addr, Server: o.Server, Valid: o.Valid.String()})
}
