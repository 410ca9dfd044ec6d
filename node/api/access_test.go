package api_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node/api"
	"github.com/meshkv/meshkv/trust"
)

func TestClientsAndTokens(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := newSecured(t, cluster)
		operator := must(s.dial(s.client("operator", "admin *")))
		ctx := t.Context()
		made := must(operator.ChangeAccess(ctx, "web", client.AccessChange{Read: []string{"k"}, Token: true}))
		first := must(trust.ParseAccessToken(made.Token))
		if text := fmt.Sprintf("%v %+v", made, made); strings.Contains(text, made.Token) {
			t.Errorf("the secret is visible: %s", text)
		}
		want := func(what string, token trust.AccessToken, method, target string, status int) {
			t.Helper()
			if got, answer := s.http(method, target, "v", &token); got != status {
				t.Errorf("%s: %s %s: got %d %s", what, method, target, got, answer)
			}
		}
		want("made", first, "GET", "/v1/kv/k/key", http.StatusOK)
		want("made", first, "PUT", "/v1/kv/k/key", http.StatusForbidden)
		changed := must(operator.ChangeAccess(ctx, "web", client.AccessChange{Write: []string{"k", "k"}}))
		if !slices.Equal(changed.Read, []string{"k"}) || !slices.Equal(changed.Write, []string{"k"}) || changed.Token != "" || changed.Tokens != 1 {
			t.Errorf("with another permission: got %#v", changed)
		}
		want("with another permission", first, "PUT", "/v1/kv/k/key", http.StatusOK)
		second := must(trust.ParseAccessToken(must(operator.ChangeAccess(ctx, "web", client.AccessChange{Token: true})).Token))
		want("replaced", first, "GET", "/v1/kv/k/key", http.StatusOK)
		want("the new one", second, "GET", "/v1/kv/k/key", http.StatusOK)
		only := must(operator.ChangeAccess(ctx, "web", client.AccessChange{Read: []string{"b/x/"}, Only: true}))
		if len(only.Write) != 0 || !slices.Equal(only.Read, []string{"b/x/"}) || only.Tokens != 2 {
			t.Errorf("with only one permission: got %#v", only)
		}
		var names []string
		for _, c := range must(operator.Clients(ctx)) {
			names = append(names, c.Name)
		}
		if !slices.Equal(names, []string{"operator", "web"}) {
			t.Errorf("clients: got %v", names)
		}
		if err := operator.RemoveClient(ctx, "web"); err != nil {
			t.Error(err)
		}
		want("removed", second, "GET", "/v1/kv/b/x/", http.StatusUnauthorized)
		for name, err := range map[string]error{
			"unknown client": operator.RemoveClient(ctx, "web"),
			"no permission":  errorOf(operator.ChangeAccess(ctx, "other", client.AccessChange{Token: true})),
			"a grant":        errorOf(operator.ChangeAccess(ctx, "other", client.AccessChange{Read: []string{"K"}})),
			"a name":         errorOf(operator.ChangeAccess(ctx, "a b", client.AccessChange{Read: []string{"k"}})),
			"for local":      errorOf(operator.ChangeAccess(ctx, "local", client.AccessChange{Read: []string{"k"}, Token: true})),
		} {
			if !errors.Is(err, client.ErrBadRequest) && !errors.Is(err, client.ErrNotFound) {
				t.Errorf("%s: got %v", name, err)
			}
		}
	})
}

func TestJoinTokens(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := newSecured(t, cluster)
		operator := must(s.dial(s.client("operator", "admin *")))
		check := func(token client.JoinToken) (trust.JoinToken, error) {
			var number uint64
			s.vault.Trust(func(store *trust.Store) { number = store.Revocations(trust.AboutJoins, "") })
			return s.vault.Authority().CheckJoinToken(token.Token, number, time.Now())
		}
		first := must(operator.NewJoinToken(t.Context(), client.JoinTokenOptions{Server: true, Valid: time.Hour, Names: []string{"api.example.com"}}))
		if token, err := check(first); err != nil || token.Kind != trust.Server || token.Life != time.Hour || len(token.Names) != 1 || first.Addr != s.node.MeshAddr() {
			t.Errorf("got %+v at %s, %v", token, first.Addr, err)
		}
		second := must(operator.NewJoinToken(t.Context(), client.JoinTokenOptions{Rotate: true}))
		if token, err := check(second); err != nil || token.Kind != trust.Member || token.Life != 0 {
			t.Errorf("got %+v, %v", token, err)
		}
		if _, err := check(first); !errors.Is(err, trust.ErrTokenVoid) {
			t.Errorf("after the rotation: got %v", err)
		}
		if err := operator.RevokeNode(t.Context(), "s9"); err != nil {
			t.Error(err)
		}
		if err := s.vault.Check(trust.ID{Cluster: s.vault.ID().Cluster, Kind: trust.Member, Name: "s9"}); !errors.Is(err, trust.ErrRevoked) {
			t.Errorf("the revoked node: got %v", err)
		}
		if err := operator.RevokeNode(t.Context(), "s1"); !errors.Is(err, client.ErrConflict) {
			t.Errorf("the server itself: got %v", err)
		}
	})
}

// A client does not trust a plain member that claims to have executed a server-only
// call.
func TestAdminRepliesAreTrustedOnlyFromServers(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := newSecured(t, cluster)
		lax := s.listen() // a server without permission checks
		serve(t, lax, s.node, api.Options{})
		token := s.client("operator", "admin *", "read *", "write *")
		for _, kind := range []trust.Kind{trust.Member, trust.Server} {
			id := must(s.vault.Authority().Node("m1", trust.Terms{Kind: kind}, time.Now()))
			front := s.listen()
			defer front.Close()
			go func() {
				for {
					nc, err := front.Accept()
					if err != nil {
						return
					}
					secured, behind := tls.Server(nc, id.Serve(time.Now)), must(s.host.DialTCP(t.Context(), lax.Addr().String()))
					go func() { _, _ = io.Copy(behind, secured); behind.Close() }()
					go func() { _, _ = io.Copy(secured, behind); nc.Close() }()
				}
			}()
			dialFront := func(ctx context.Context, _ string) (net.Conn, error) {
				return s.host.DialTCP(ctx, front.Addr().String())
			}
			c := must(client.Dial(t.Context(), "https://"+front.Addr().String(), &client.DialOptions{AccessToken: token.Text(), DialTo: dialFront}))
			defer c.Close()
			if _, err := must(c.Keyspace(t.Context(), "k")).Put(t.Context(), "a", nil, nil); err != nil {
				t.Errorf("%v: a put: %v", kind, err)
			}
			_, err := c.Call(t.Context(), &client.Call{Op: client.OpRemoveKeyspace, Keyspace: "s"})
			if denied := errors.Is(err, client.ErrDenied); denied != (kind == trust.Member) {
				t.Errorf("%v: administrative call: got %v", kind, err)
			}
		}
	})
}
