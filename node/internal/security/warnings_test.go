package security

import (
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/node/api"
	"github.com/meshkv/meshkv/node/internal/peers"
)

func TestPermissiveWarnings(t *testing.T) {
	now := time.Now()
	secured := &peers.Member{Name: "a", Status: mesh.StatusAlive, Secured: true}
	for _, tt := range []struct {
		name    string
		members []*peers.Member
		clients []api.UnauthorizedClient
		want    []string // a substring of each expected warning
	}{
		{"nothing is left to do", []*peers.Member{secured, {Name: "gone", Status: mesh.StatusLeft}}, nil, []string{"restart it without --insecure"}},
		{"members", []*peers.Member{{Name: "c", Status: mesh.StatusFailed}, secured, {Name: "b", Status: mesh.StatusAlive}}, nil,
			[]string{"members without a certificate: b, c: restart them one at a time with --join TOKEN@HOST --insecure"}},
		{"clients", []*peers.Member{secured}, []api.UnauthorizedClient{{Addr: "10.0.0.8"}, {Addr: "10.0.0.9", Seen: now.Add(-2 * time.Minute)}, {Addr: "127.0.0.1", Local: true}},
			[]string{"10.0.0.8, 10.0.0.9 (2m0s ago): create one with 'meshkv token NAME", "'meshkv token local"}},
		{"many", []*peers.Member{secured}, make([]api.UnauthorizedClient, 12), []string{" and 2 more: "}},
	} {
		got := permissiveWarnings(tt.members, tt.clients, now)
		if len(got) != len(tt.want) {
			t.Errorf("%s: got %q", tt.name, got)
			continue
		}
		for i, want := range tt.want {
			if !strings.Contains(got[i].String(), want) {
				t.Errorf("%s: got %q, want %q", tt.name, got[i].String(), want)
			}
		}
	}
}
