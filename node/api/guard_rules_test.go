package api

import (
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/trust"
	"github.com/meshkv/meshkv/trust/vault"
)

// Every named operation has a permission rule, and is denied to a client of another
// keyspace.
func TestRulesOfOperations(t *testing.T) {
	v, err := vault.Begin("", "s1", netip.Addr{}, time.Now)
	if err != nil {
		t.Fatal(err)
	}
	s := NewServer(nil, Options{Security: v})
	guardOf := func(name, keyspace string) *guard {
		token := trust.NewAccessToken(v.Authority().Hash)
		say := trust.Statement{About: trust.AboutClient, Name: name, Credentials: []trust.Credential{{Secret: token.Secret()}}}
		for _, right := range []trust.Right{trust.Read, trust.Write, trust.Admin} {
			say.Grants = append(say.Grants, trust.Grant{Right: right, Keyspace: keyspace})
		}
		if _, err := v.Change(func(store *trust.Store, a *trust.Authority) (*trust.Record, error) {
			return store.Change(a, say, time.Now())
		}); err != nil {
			t.Fatal(err)
		}
		return s.as(&principal{vault: v, via: viaToken, credential: token.Secret()}).guard
	}
	weak, all, owner := guardOf("weak", "other"), guardOf("all", "*"), guardOf("owner", "k")
	ofCluster := []client.Operation{
		client.OpLeave, client.OpLeaveByForce, client.OpForceLeave, client.OpDecommission, client.OpTakeBack,
		client.OpClients, client.OpChangeAccess, client.OpRemoveClient, client.OpRevokeNode, client.OpJoinToken,
		client.OpRotateAuthority, client.OpInspect, client.OpReload, client.OpKnown, client.OpHandOverHistory, client.OpHandOverRemoved, client.OpRecover,
		client.OpBackupSecurity, client.OpRestoreSecurity, client.OpAttest, client.OpVerifier,
	}
	forAnyClient := []client.Operation{client.OpKeyspaces, client.OpMembers, client.OpStatus, client.OpHealth,
		client.OpQueryServices, client.OpChangeServices} // the service catalog checks these two itself; see TestPermissionsOfRoutes
	secondKeyspace := map[client.Operation]string{client.OpMoveConsulPrefix: "k/app/", client.OpRecordCopy: "k"} // their keys name one
	named := 0
	for i := range 256 {
		op := client.Operation(i)
		c := &client.Call{Op: op, Keyspace: "k", Key: "key", Steps: []client.Change{{Key: "key"}}, Strong: &client.StrongCall{Kind: client.CallLockInfo, Name: "l"}}
		if own, ok := secondKeyspace[op]; ok {
			if err := owner.check(t.Context(), c); !errors.Is(err, client.ErrDenied) {
				t.Errorf("%v, with permissions on one of its two keyspaces: got %v", op, err)
			}
			c.Key = own
		}
		if op == client.OpMembers { // a key makes it the blocking query of a Membership
			if err := owner.check(t.Context(), c); !errors.Is(err, client.ErrDenied) {
				t.Errorf("blocking %v, without permission on any service: got %v", op, err)
			}
			c.Key = ""
		}
		known := !strings.HasPrefix(op.String(), "operation ")
		if err := all.check(t.Context(), c); errors.Is(err, client.ErrDenied) != (!known || op == client.OpKnown || op == client.OpHandOverHistory || op == client.OpHandOverRemoved || op == client.OpAttest || op == client.OpVerifier) {
			t.Errorf("%v, with all permissions: got %v", op, err)
		}
		if err := weak.check(t.Context(), c); !errors.Is(err, client.ErrDenied) && !slices.Contains(forAnyClient, op) {
			t.Errorf("%v, with permissions on another keyspace: got %v", op, err)
		}
		if err := owner.check(t.Context(), c); known && errors.Is(err, client.ErrDenied) != slices.Contains(ofCluster, op) {
			t.Errorf("%v, with all permissions on the call's keyspace: got %v", op, err)
		}
		if known {
			named++
		}
	}
	if named < 30 {
		t.Errorf("only %d operations have a name", named)
	}
}

func TestAgentOffersOnlyEventualKeyspaces(t *testing.T) {
	for offer, allowed := range map[string]bool{
		`{"name":"ks","mode":"eventual"}`:              true,
		`{"name":"ks","mode":"strong"}`:                false,
		`{"name":"ks","mode":"eventual","locks":true}`: false,
		`{"name":"ks","mode":"eventual","locks":1}`:    false,
	} {
		c := &client.Call{Op: client.OpHandOverRemoved, Keyspace: "ks", Past: &client.PastOptions{Cursor: offer}}
		if err := (&permissions{peer: trust.Member}).checkPeer(c); errors.Is(err, client.ErrDenied) == allowed {
			t.Errorf("%s from an agent: got %v", offer, err)
		}
		if err := (&permissions{peer: trust.Server}).checkPeer(c); err != nil {
			t.Errorf("%s from a server: got %v", offer, err)
		}
	}
}
