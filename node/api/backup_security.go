package api

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/trust"
)

// securityPageRecords is the maximum number of records in a client.SecurityPage. It
// keeps a page within 512 KiB, so that the page fits in one restore request.
const securityPageRecords = 128

// backupSecurity executes client.OpBackupSecurity.
func (s *service) backupSecurity(c *client.Call) (client.Reply, error) {
	var page client.SecurityPage
	if v := s.opts.Security; v != nil {
		var records []*trust.Record
		v.Trust(func(store *trust.Store) { records = store.Backup() })
		// The cursor is the kind and name of the page's last record. With an offset
		// instead, concurrent changes could shift the records, and the backup could
		// miss one.
		cursor := func(r *trust.Record) string { return fmt.Sprintf("%03d/%s", uint8(r.About), r.Name) }
		records = slices.DeleteFunc(records, func(r *trust.Record) bool { return cursor(r) <= c.Key })
		if len(records) > securityPageRecords {
			records = records[:securityPageRecords]
			page.Next = cursor(records[len(records)-1])
		}
		page.Records, page.Count = trust.AppendRecords(nil, records), len(records)
	}
	return client.Reply{Document: page}, nil
}

// restoreSecurity executes client.OpRestoreSecurity.
func (s *service) restoreSecurity(ctx context.Context, c *client.Call) (client.Reply, error) {
	v := s.opts.Security
	if v == nil {
		return client.Reply{Document: client.RestoredSecurity{}}, nil
	}
	authority := v.Authority()
	if authority == nil {
		return client.Reply{}, s.errNoAuthority(ctx)
	}
	if c.Security == nil {
		return client.Reply{}, fmt.Errorf("%w: operation %v was sent without records to restore", client.ErrBadRequest, c.Op)
	}
	saved, err := trust.ParseRecords(c.Security.Records)
	if err != nil {
		return client.Reply{}, fmt.Errorf("%w: cannot parse the clients and revocations in the backup: %w", client.ErrBadRequest, err)
	}
	members, err := queryNode[[]client.Member](ctx, s, client.OpMembers)
	if err != nil {
		return client.Reply{}, err
	}
	done := client.RestoredSecurity{Secured: true}
	var records []*trust.Record
	for _, old := range saved {
		var r *trust.Record
		var own, trusted bool
		v.Trust(func(store *trust.Store) {
			r, own, err = store.Reissue(authority, old)
			trusted = slices.ContainsFunc(store.Authorities(), func(ca *x509.Certificate) bool { return trust.HashOf(ca) == old.Signer })
		})
		if errors.Is(err, trust.ErrFull) {
			return client.Reply{}, fmt.Errorf("%w: %w", client.ErrFull, err)
		} else if err != nil {
			return client.Reply{}, fmt.Errorf("%w: %v: %w", client.ErrBadRequest, old, err)
		}
		done.OtherCA = done.OtherCA || !own
		switch {
		case r == nil:
			continue
		case r.About == trust.AboutClient:
			done.Clients++
		case r.About == trust.AboutJoins:
			done.JoinTokensVoided = true
		case slices.ContainsFunc(members, func(m client.Member) bool {
			return m.Name == r.Name && m.Status == client.MemberAlive && (!trusted || slices.Contains(m.Roles, serverRole))
		}):
			// The backup revokes the name of a running node. Skip the revocation in two
			// cases:
			//
			//   - The node is a server. Revoking it could cost the cluster its quorum.
			//     It would also protect nothing, because the server that was originally
			//     revoked had the CA's key.
			//   - The backup is from a different or retired CA. The running node then cannot
			//     be the one that was revoked.
			done.SkippedMembers = append(done.SkippedMembers, r.Name)
			continue
		default:
			done.RevokedNodes++
		}
		records = append(records, r)
	}
	if !c.Security.DryRun {
		_, err = v.Merge(records...)
	}
	return client.Reply{Document: done}, err
}
