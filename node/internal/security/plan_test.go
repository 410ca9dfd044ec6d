package security

import (
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/node/internal/report"
	"github.com/meshkv/meshkv/trust"
	"github.com/meshkv/meshkv/trust/join"
	"github.com/meshkv/meshkv/trust/vault"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// memberVault returns the vault of a plain member that enrolled at the given time.
func memberVault(a *trust.Authority, name string, joined time.Time) *vault.Vault {
	w := &join.Welcome{Identity: must(a.Node(name, trust.Terms{Kind: trust.Member}, joined)), Store: trust.NewStore(a.Certificate())}
	return must(vault.Keep("", w, time.Now))
}

// TestPlanMethod checks the method for each combination of stored certificate, CA, join token and options.
func TestPlanMethod(t *testing.T) {
	now := time.Now()
	a, other := must(trust.NewAuthority(1, now)), must(trust.NewAuthority(2, now))
	token := func(ca *trust.Authority, kind trust.Kind) trust.JoinToken {
		return must(ca.JoinToken(trust.JoinToken{Kind: kind}, now))
	}
	member := memberVault(a, "n", now)
	expired := memberVault(a, "n", now.AddDate(-1, 0, -1))
	revoked := memberVault(a, "n", now)
	var revocation *trust.Record
	revoked.Trust(func(s *trust.Store) { revocation = must(s.Revoke(a, trust.AboutNode, "n", now)) })
	must(revoked.Merge(revocation))
	server := must(vault.Found("", a, "n", netip.Addr{}, time.Now))
	clock := now.AddDate(-1, 0, -1)
	old := must(vault.Found("", a, "n", netip.Addr{}, func() time.Time { return clock }))
	clock = now
	next := must(a.Successor(now, true))
	behind, rejoined := memberVault(a, "n", now), memberVault(next, "n", now)
	var records []*trust.Record
	behind.Trust(func(s *trust.Store) { records = must(s.Succeed(a, next, now)) })
	for _, v := range []*vault.Vault{behind, rejoined} {
		must(v.Merge(records...))
	}
	for _, c := range []struct {
		name   string
		stored *vault.Vault
		ca     *trust.Authority
		token  trust.JoinToken
		opts   Options
		want   Method
		err    error
	}{
		{name: "nothing", want: MethodNone},
		{name: "init", opts: Options{Init: true}, want: MethodInit},
		{name: "token", token: token(a, trust.Member), want: MethodEnroll},
		{name: "member token as a server", token: token(a, trust.Member), opts: Options{Server: true}, err: report.ErrConfig},
		{name: "server token as a server", token: token(a, trust.Server), opts: Options{Server: true}, want: MethodEnroll},
		{name: "authority", ca: a, want: MethodSign},
		{name: "authority and its token", ca: a, token: token(a, trust.Member), want: MethodSign},
		{name: "authority and another token", ca: a, token: token(other, trust.Member), err: ErrWrongCluster},
		{name: "init and token", opts: Options{Init: true}, token: token(a, trust.Member), err: report.ErrConfig},

		{name: "member", stored: member, want: MethodStored},
		{name: "member and init", stored: member, opts: Options{Init: true}, want: MethodStored},
		{name: "member and its token", stored: member, token: token(a, trust.Member), want: MethodStored},
		{name: "member and a server token", stored: member, token: token(a, trust.Server), want: MethodEnroll},
		{name: "member and authority", stored: member, ca: a, want: MethodSign},
		{name: "member and another token", stored: member, token: token(other, trust.Member), err: ErrOtherCluster},
		{name: "member and another authority", stored: member, ca: other, err: ErrOtherCluster},
		{name: "member as a server", stored: member, opts: Options{Server: true}, err: report.ErrConfig},
		{name: "member under another name", stored: member, opts: Options{Name: "m"}, err: report.ErrConfig},
		{name: "member under another name, and token", stored: member, opts: Options{Name: "m"}, token: token(a, trust.Member), want: MethodEnroll},

		{name: "expired", stored: expired, err: ErrNotAdmitted},
		{name: "expired, and token", stored: expired, token: token(a, trust.Member), want: MethodEnroll},
		{name: "expired, and token, as a server", stored: expired, token: token(a, trust.Member), opts: Options{Server: true}, err: report.ErrConfig},
		{name: "revoked", stored: revoked, err: ErrNotAdmitted},
		{name: "revoked, and authority", stored: revoked, ca: a, err: ErrNotAdmitted},
		{name: "revoked, and token", stored: revoked, token: token(a, trust.Member), want: MethodEnroll},

		{name: "replaced authority", stored: behind, want: MethodStored},
		{name: "replaced authority, and its token", stored: behind, token: token(a, trust.Member), want: MethodStored},
		{name: "replaced authority, and a token of the new one", stored: behind, token: token(next, trust.Member), want: MethodEnroll},
		{name: "replaced authority, and the new one", stored: behind, ca: next, want: MethodSign},
		{name: "unaware of the new authority, given its file", stored: member, ca: next, want: MethodSign},
		{name: "new authority, and a token of the former one", stored: rejoined, token: token(a, trust.Member), want: MethodStored},

		{name: "server", stored: server, want: MethodStored},
		{name: "server and a member token", stored: server, token: token(a, trust.Member), want: MethodStored},
		{name: "expired server", stored: old, want: MethodSign},
	} {
		p := Plan{stored: c.stored, authority: c.ca, token: c.token}
		got, err := p.decide(c.opts)
		if got != c.want || !errors.Is(err, c.err) {
			t.Errorf("%s: got %v, %v, want %v, %v", c.name, got, err, c.want, c.err)
		}
	}
}

func TestParseJoin(t *testing.T) {
	now := time.Now()
	a := must(trust.NewAuthority(1, now))
	text := must(a.JoinToken(trust.JoinToken{Kind: trust.Member}, now)).Text()
	for _, c := range []struct{ join, want string }{
		{text + "@10.0.0.1", "10.0.0.1:7950"},
		{text + "@host-1:7960", "host-1:7960"},
		{text + "@::1", "[::1]:7950"},
		{text + "@[::1]:7960", "[::1]:7960"},
		{"10.0.0.2:7950 " + text + "@meshkv " + text + "@host-2", "10.0.0.2:7950 meshkv:7950 host-2:7950"},
	} {
		var p Plan
		if err := p.parseJoin(strings.Fields(c.join)); err != nil || !slices.Equal(p.Seeds, strings.Fields(c.want)) || p.token.Text() != text {
			t.Errorf("%s: got %v, %v, want %s", strings.ReplaceAll(c.join, text, "TOKEN"), p.Seeds, err, c.want)
		}
	}
}
