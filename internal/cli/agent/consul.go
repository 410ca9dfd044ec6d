package agent

import (
	"cmp"
	"context"
	"errors"
	"net"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/listflag"
	"github.com/meshkv/meshkv/internal/endpoint/consul"
	"github.com/meshkv/meshkv/internal/endpoint/dns"
	"github.com/meshkv/meshkv/internal/format/display"
)

// defaultDatacenter is the name that Consul's clients assume.
const defaultDatacenter = "dc1"

// datacenterPattern matches the names that Consul accepts and that fit in a DNS label.
var datacenterPattern = regexp.MustCompile(`^[a-z0-9_-]{1,63}$`)

// addConsulFlags binds the settings of the Consul endpoint and of service files to flags in f.
func (s *Settings) addConsulFlags(f *pflag.FlagSet) {
	f.StringVar(&s.Consul.Addr, "consul", "", "comma-separated HOST:PORT to listen on for clients of Consul's HTTP API (default: disabled)")
	f.StringVar(&s.ConsulPlain, "consul-plain", "", "comma-separated HOST:PORT, in addition to --consul, on which a secured node accepts plain HTTP, such as on a Docker bridge; without --insecure, clients need an access token, which they send unencrypted")
	f.StringVar(&s.Consul.Keyspace, "consul-keyspace", "", "strong keyspace for the keys and sessions of Consul clients, created on first use (default: consul)")
	f.StringVar(&s.Datacenter, "datacenter", defaultDatacenter, "name of the datacenter in Consul's API and in DNS names")
	listflag.Define(f, &s.NodeMeta, "node-meta", nil, "comma-separated KEY=VALUE pairs that describe the node in the service catalog")
	listflag.Define(f, &s.ServiceFiles, "service-files", nil, "comma-separated files or directories with service definitions in Consul's JSON or HCL format, which are read at startup and at each reload")
	f.BoolVar(&s.ScriptChecks, "script-checks", false, "run the commands of the script checks in --service-files")
	f.DurationVar(&s.ConsulNodeTimeout, "consul-node-timeout", 0, "end the agent's Consul sessions that have the check serfHealth this long after the agent has died or was cut off, from 3s to 30s (default: after twice their TTL, or 30s)")
}

// checkDatacenter validates the name of the datacenter.
func (s *Settings) checkDatacenter() error {
	if !datacenterPattern.MatchString(s.Datacenter) {
		return usererr.Usagef("--datacenter %q: use 1 to 63 of a-z 0-9 _ -", display.Printable(s.Datacenter))
	}
	return nil
}

// nodeMeta parses --node-meta. The node validates the keys and the size.
func (s *Settings) nodeMeta() (map[string]string, error) {
	meta := make(map[string]string)
	for _, pair := range s.NodeMeta {
		key, value, ok := strings.Cut(pair, "=")
		if !ok {
			return nil, usererr.Usagef("--node-meta %q: use KEY=VALUE", display.Printable(pair))
		}
		meta[key] = value
	}
	return meta, nil
}

func (s *Settings) checkConsulNodeTimeout() error {
	if t := s.ConsulNodeTimeout; t != 0 && (t < consul.MinNodeTimeout || t > consul.MaxNodeTimeout) {
		return usererr.Usagef("--consul-node-timeout %s: use %s to %s", t, consul.MinNodeTimeout, consul.MaxNodeTimeout)
	}
	return nil
}

// checkConsulAddrs validates --consul and --consul-plain without binding their addresses.
func (s *Settings) checkConsulAddrs() error {
	if s.Consul.Addr == "" && s.ConsulPlain != "" {
		return usererr.Usagef("--consul-plain requires --consul; add --consul 127.0.0.1:8500")
	}
	return cmp.Or(checkHostPorts("consul", splitAddrs(s.Consul.Addr)...), checkHostPorts("consul-plain", splitAddrs(s.ConsulPlain)...))
}

// splitAddrs returns the items of a comma-separated list of addresses.
func splitAddrs(list string) (addrs []string) {
	if list == "" {
		return nil
	}
	for addr := range strings.SplitSeq(list, ",") {
		addrs = append(addrs, strings.TrimSpace(addr))
	}
	return addrs
}

func (s *Settings) dnsDomain() string {
	return strings.Trim(cmp.Or(s.DNS.Domain, dns.DefaultDomain), ".")
}

// consulCertNames returns the DNS names of the service consul that the node's certificate needs,
// and those that the node grants to others if it is a server. An agent that serves Consul's API only
// on loopback needs none, because the service does not list it unless the node is on loopback too.
func (s *Settings) consulCertNames() (own, granted []string) {
	granted = consul.ServiceDNSNames(s.Datacenter, s.dnsDomain())
	listed := func(addr string) bool { return !isLoopback(addr) || isLoopback(cmp.Or(s.Advertise, s.Bind)) }
	if slices.ContainsFunc(splitAddrs(s.Consul.Addr), listed) {
		own = granted
	}
	return own, granted
}

// A consulListener holds all listeners of the Consul endpoint. Its address is the first of --consul.
type consulListener struct {
	net.Listener
	all []consul.Listener
}

func (l *consulListener) Close() (err error) {
	for _, ln := range l.all {
		err = errors.Join(err, ln.Close())
	}
	return err
}

// listenConsul binds the Consul endpoint. It returns nil if the endpoint is disabled.
func listenConsul(sys System, s *Settings) (e *endpoint, err error) {
	if s.Consul.Addr == "" {
		return nil, nil
	}
	s.Consul.Keyspace = cmp.Or(s.Consul.Keyspace, consul.DefaultKeyspace)
	if err := checkEndpointKeyspace("consul", s.Consul.Keyspace, ""); err != nil {
		return nil, err
	}
	l := new(consulListener)
	for _, flag := range []struct {
		name, addrs string
		plain       bool
	}{{"consul", s.Consul.Addr, false}, {"consul-plain", s.ConsulPlain, true}} {
		for _, addr := range splitAddrs(flag.addrs) {
			opened, err := openEndpoint(sys, flag.name, addr, s)
			if err != nil {
				l.Close()
				return nil, err
			}
			e, l.all = cmp.Or(e, opened), append(l.all, consul.Listener{Listener: opened.listener, Plain: flag.plain})
		}
	}
	l.Listener, e.listener = e.listener, l
	return e, nil
}

// A consulServer adapts a consul.Server with several listeners to an endpointServer.
type consulServer struct{ *consul.Server }

func (s consulServer) Serve(ln net.Listener) error { return s.ServeAll(ln.(*consulListener).all) }

// serveConsul starts serving Consul clients if the endpoint is enabled.
func (a *Agent) serveConsul() error {
	if a.consul == nil {
		return nil
	}
	var addrs []string // for the service consul, whose clients are on other machines
	for i, ln := range a.consul.listener.(*consulListener).all {
		if !ln.Plain {
			addrs = append(addrs, ln.Addr().String())
		}
		if i > 0 { // endpoint.serve logs the first
			a.log.Info("serving consul clients", "addr", ln.Addr().String(), "plain", ln.Plain)
		}
	}
	a.tasks = append(a.tasks, func(ctx context.Context) {
		if err := consul.OfferOwnService(ctx, a.node, addrs...); err != nil && ctx.Err() == nil {
			a.log.Warn("failed to register this agent in the service consul; it tries again at its next start", "err", err)
		}
	})
	meta, _ := a.settings.nodeMeta() // validate has reported any error
	server, err := consul.New(a.node, consul.Options{
		Keyspace: a.settings.Consul.Keyspace, Datacenter: a.settings.Datacenter, NodeMeta: meta, NodeTimeout: a.settings.ConsulNodeTimeout, Logger: a.log,
		Domain: a.settings.dnsDomain(),
	})
	if err == nil {
		a.consul.serve(&a.wg, consulServer{server}, a.log)
	}
	return err
}
