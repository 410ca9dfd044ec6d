package etcd

import (
	"fmt"
	"testing"

	"github.com/meshkv/meshkv/client"
)

// Clients connect to the addresses in the member list, so a wildcard address is
// replaced by the node's host.
func TestEndpointOf(t *testing.T) {
	for _, c := range []struct{ role, want string }{
		{"etcd=10.0.0.1:2379", "10.0.0.1:2379"},
		{"etcd=[::]:2379", "10.0.0.9:2379"},
		{"etcd=0.0.0.0:2379", "10.0.0.9:2379"},
		{"etcd=[fe80::1]:2379", "[fe80::1]:2379"},
		{"etcd", ""},
		{"server", ""},
	} {
		if got := endpointOf(&client.Member{Addr: "10.0.0.9:7950", Roles: []string{"a", c.role}}); got != c.want {
			t.Errorf("role %q: got %q, want %q", c.role, got, c.want)
		}
	}
}

// Every server is listed, so that the leader always is. Other nodes are listed only if a
// client can use them.
func TestListMembers(t *testing.T) {
	member := func(name, host, role string, failed bool) client.Member {
		m := client.Member{Name: name, Addr: host + ":7950", Roles: []string{role}}
		if failed {
			m.Status = client.MemberFailed
		}
		return m
	}
	members := []client.Member{
		member("self", "10.0.0.1", "etcd=127.0.0.1:2379", false),
		member("dead-server", "10.0.0.2", "etcd=0.0.0.0:2379", true),
		member("plain-server", "10.0.0.3", "server", false),
		member("loopback-server", "10.0.0.4", "etcd=127.0.0.1:2379", false),
		member("dead-agent", "10.0.0.5", "etcd=0.0.0.0:2379", true),
		member("loopback-agent", "10.0.0.6", "etcd=127.0.0.1:2379", false),
	}
	got := ""
	for _, m := range listMembers(members, []string{"dead-server", "plain-server", "loopback-server", "reaped-server"}, "self", func(addr string) string { return addr }) {
		got += fmt.Sprint(m.Name, m.ClientURLs, " ")
	}
	if want := "self[127.0.0.1:2379] dead-server[10.0.0.2:2379] plain-server[] loopback-server[] reaped-server[] "; got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestGrantPrefix(t *testing.T) {
	for _, c := range []struct {
		on, prefix string
		ok         bool
	}{
		{"etcd", "", true}, {"etcd/", "", true}, {"etcd/web/", "web/", true}, {"et*", "", true}, {"*", "", true},
		{"etc", "", false}, {"net*", "", false}, {"net/etcd", "etcd", false},
	} {
		if prefix, ok := grantPrefix(c.on, "etcd"); ok != c.ok || ok && prefix != c.prefix {
			t.Errorf("%q: got %q %t", c.on, prefix, ok)
		}
	}
}
