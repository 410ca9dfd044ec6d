package etcd

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/meshkv/meshkv/client"
)

// rolePrefix is the prefix of the member role "etcd=ADDR", with which a node tells the
// cluster the address of its etcd endpoint.
const rolePrefix = "etcd="

// Role returns the member role that advertises an etcd endpoint at addr.
func Role(addr net.Addr) string { return rolePrefix + addr.String() }

type clusterService struct {
	*Server
}

// MemberList implements etcdserverpb.ClusterServer. It lists the keyspace's servers, dead or
// alive, and the live nodes that have an etcd endpoint.
func (s *clusterService) MemberList(ctx context.Context, _ *pb.MemberListRequest) (*pb.MemberListResponse, error) {
	reply, err := s.store(ctx).api.Call(ctx, &client.Call{Op: client.OpMembers})
	members, _ := reply.Document.([]client.Member)
	if err != nil {
		return nil, grpcError(err)
	}
	s.refreshTerm(ctx)
	usesTLS := s.connInfoOf(ctx).TLS != nil
	url := func(addr string) string {
		if usesTLS || s.opts.API.RequiresTLS() && !isLoopback(addr) {
			return "https://" + addr
		}
		return "http://" + addr
	}
	return &pb.MemberListResponse{Header: s.latest(0), Members: listMembers(members, s.keyspace.Servers(), s.opts.Name, url)}, nil
}

// listMembers returns etcd's member list for the clients of the node named self. Clients
// connect to the client URLs, so a server whose endpoint they cannot reach has none.
func listMembers(members []client.Member, servers []string, self string, url func(addr string) string) (list []*pb.Member) {
	here := slices.IndexFunc(members, func(m client.Member) bool { return m.Name == self })
	for i := range members {
		m := &members[i]
		out := &pb.Member{ID: memberID(m.Name), Name: m.Name, PeerURLs: []string{url(m.Addr)}}
		sameHost := here < 0 || hostOf(m.Addr) == hostOf(members[here].Addr) || isLoopback(m.Addr) && isLoopback(members[here].Addr)
		if addr := endpointOf(m); addr != "" && (sameHost || !isLoopback(addr)) {
			out.ClientURLs = []string{url(addr)}
		}
		alive := m.Status != client.MemberLeft && m.Status != client.MemberFailed
		if slices.Contains(servers, m.Name) || alive && out.ClientURLs != nil {
			list = append(list, out)
		}
	}
	for _, name := range servers { // a dead server stays a voter after it was reaped from the cluster's members
		if !slices.ContainsFunc(list, func(m *pb.Member) bool { return m.Name == name }) {
			list = append(list, &pb.Member{ID: memberID(name), Name: name})
		}
	}
	return list
}

// endpointOf returns the address of a member's etcd endpoint, or "" if it has none. It
// replaces a wildcard IP with the member's host.
func endpointOf(m *client.Member) string {
	for _, role := range m.Roles {
		if addr, ok := strings.CutPrefix(role, rolePrefix); ok {
			host, port, err := net.SplitHostPort(addr)
			if err != nil {
				continue
			}
			if ip, err := netip.ParseAddr(host); err == nil && ip.IsUnspecified() {
				host = cmp.Or(hostOf(m.Addr), host)
			}
			return net.JoinHostPort(host, port)
		}
	}
	return ""
}

func hostOf(addr string) string {
	host, _, _ := net.SplitHostPort(addr)
	return host
}

func isLoopback(addr string) bool {
	ip, err := netip.ParseAddr(hostOf(addr))
	return err == nil && ip.IsLoopback()
}
