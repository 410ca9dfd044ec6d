package doctor

import (
	"slices"
	"testing"

	"github.com/meshkv/meshkv/client"
)

func TestDescribeConnections(t *testing.T) {
	node := func(name string, s client.MemberStatus, c client.MemberConnection, via ...string) Node {
		return Node{Member: client.Member{Name: name, Status: s, Connection: c, Via: via}}
	}
	e := &Survey{Nodes: []Node{node("gw", client.MemberAlive, "")}}
	if got := e.DescribeConnections(); got != nil {
		t.Errorf("in a flat network: %q", got)
	}
	e.Nodes = append(e.Nodes,
		node("a", client.MemberAlive, client.ConnectionGateway, "gw"),
		node("b", client.MemberAlive, client.ConnectionGateway, "gw"),
		node("c", client.MemberFailed, client.ConnectionGateway, "old"),
		node("d", client.MemberAlive, client.ConnectionRelay, "gw"))
	want := []string{"nodes that reach only some members: a, b, through gw", "nodes that accept no connections: d, reached through gw"}
	if got := e.DescribeConnections(); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
