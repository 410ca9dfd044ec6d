package consul

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/client"
)

// ownService is the name and the ID of the service that lists the agents which serve the API.
const ownService = "consul"

// ownServiceMark is the key in Meta that distinguishes the agent's registration from a user's.
const ownServiceMark = "meshkv_api"

func isOwnService(s *client.Service) bool { return s.ID == ownService && s.Meta[ownServiceMark] != "" }

// A Registrar is a node that can list its agent in the service catalog.
type Registrar interface {
	Services() client.ServiceCatalog
	OfferService(ctx context.Context, s client.Service, isOffered func(*client.Service) bool) error
}

// OfferOwnService lists the API that listens on addrs as an instance of the service consul,
// except while users have a service with that name or ID. The instance has the node's own IP
// address if the API listens there, and otherwise the first of addrs. OfferOwnService blocks until
// ctx is done, unless other nodes cannot reach that address, in which case it does nothing.
func OfferOwnService(ctx context.Context, n Registrar, addrs ...string) error {
	local, err := n.Services().Local(ctx)
	if err != nil {
		return err
	}
	nodeIP, _ := netip.ParseAddr(local.Nodes[0].Address) // a host name does not count as loopback
	own := slices.IndexFunc(addrs, func(addr string) bool {
		at, err := netip.ParseAddrPort(addr)
		return err == nil && (at.Addr().IsUnspecified() || at.Addr().Unmap() == nodeIP)
	})
	api, err := netip.ParseAddrPort(addrs[max(own, 0)])
	if err != nil {
		return fmt.Errorf("parse the address of the API: %w", err)
	}
	s := client.Service{Name: ownService, Port: int(api.Port()), Meta: map[string]string{ownServiceMark: "true"}}
	switch ip := api.Addr().Unmap(); {
	case ip.IsLoopback() && !nodeIP.IsLoopback():
		return nil
	case !ip.IsUnspecified() && ip != nodeIP:
		s.Address = ip.String()
	}
	return n.OfferService(ctx, s, isOwnService)
}

// ServiceDNSNames returns the DNS names of the service consul.
func ServiceDNSNames(datacenter, domain string) []string {
	return qualify(ownService+".service", datacenter, domain)
}

// ownDNSNames returns the names under which the cluster's DNS lists the API of a node.
func ownDNSNames(node string, o Options) []string {
	return append(ServiceDNSNames(o.Datacenter, o.Domain), qualify(node+".node", o.Datacenter, o.Domain)...)
}

// qualify returns name in the domain, without and with the datacenter.
func qualify(name, datacenter, domain string) []string {
	return []string{strings.ToLower(name + "." + domain), strings.ToLower(name + "." + datacenter + "." + domain)}
}

// withLocalHost returns r, with localhost in place of a Host that is one of the agent's DNS
// names. The guard against DNS rebinding then accepts it. That is safe because only the cluster
// answers for these names. The names of other services stay rejected, since they serve pages.
func (s *Server) withLocalHost(r *http.Request) *http.Request {
	host, _, err := net.SplitHostPort(r.Host)
	if err != nil {
		host = r.Host
	}
	if !slices.Contains(s.dnsNames, strings.ToLower(strings.TrimSuffix(host, "."))) {
		return r
	}
	local := *r
	local.Host = "localhost"
	return &local
}
