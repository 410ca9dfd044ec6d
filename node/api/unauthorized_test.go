package api_test

import (
	"net"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node/api"
)

// A permissive node serves clients without credentials, and reports those that would
// otherwise be denied.
func TestPermissiveServer(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := newSecured(t, cluster)
		ln := s.listen()
		server := serve(t, ln, s.node, api.Options{Security: s.vault, Permissive: true})
		c := must(client.Dial(t.Context(), ln.Addr().String(), &client.DialOptions{DialTo: s.host.DialTCP}))
		defer c.Close()
		lacks := func(want bool) {
			t.Helper()
			all := server.UnauthorizedClients()
			if got := len(all) == 1 && all[0] == (api.UnauthorizedClient{Addr: s.host.IP().String(), Local: true}); got != want || !want && len(all) > 0 {
				t.Errorf("got %+v, want this machine: %v", all, want)
			}
		}
		k, b := must(c.Keyspace(t.Context(), "k")), must(c.Keyspace(t.Context(), "b"))
		lacks(true)
		s.client("local", "read k")
		must(k.Get(t.Context(), "key", nil))
		lacks(false)
		must(b.Get(t.Context(), "key", nil)) // "local" has no permission on this keyspace
		lacks(true)
		s.client("local", "read *")
		must(b.Get(t.Context(), "key", nil))
		lacks(false)
	})
}

// The server is not notified when a client of another protocol disconnects, so each of
// its calls updates the time it was last seen.
func TestUnauthorizedClientOfAnotherProtocol(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := newSecured(t, cluster)
		server := api.NewServer(backend{s.node}, api.Options{Security: s.vault, Permissive: true})
		visit := api.Visit{Remote: &net.TCPAddr{IP: net.IPv4(192, 0, 2, 7), Port: 1}}
		if err := server.For(visit).RequireAnyPermission(); err != nil {
			t.Fatal(err)
		}
		if all := server.UnauthorizedClients(); len(all) != 1 || all[0].Addr != "192.0.2.7" || all[0].Seen.IsZero() {
			t.Errorf("got %+v", all)
		}
	})
}
