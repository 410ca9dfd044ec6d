package agent

import (
	"cmp"
	"context"
	"regexp"
	"strings"

	"github.com/spf13/pflag"

	"github.com/meshkv/meshkv/internal/base/usererr"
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
	f.StringVar(&s.Consul.Addr, "consul", "", "HOST:PORT to listen on for clients of Consul's HTTP API (default: disabled)")
	f.StringVar(&s.Consul.Keyspace, "consul-keyspace", "", "strong keyspace for the keys and sessions of Consul clients, created on first use (default: consul)")
	f.StringVar(&s.Datacenter, "datacenter", defaultDatacenter, "name of the datacenter in Consul's API and in DNS names")
	f.StringSliceVar(&s.NodeMeta, "node-meta", nil, "comma-separated KEY=VALUE pairs that describe the node in the service catalog")
	f.StringSliceVar(&s.ServiceFiles, "service-files", nil, "comma-separated files or directories with service definitions in Consul's JSON format, which are registered at startup")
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

// listenConsul binds the Consul endpoint. It returns nil if the endpoint is disabled.
func listenConsul(sys System, s *Settings) (*endpoint, error) {
	if s.Consul.Addr == "" {
		return nil, nil
	}
	s.Consul.Keyspace = cmp.Or(s.Consul.Keyspace, consul.DefaultKeyspace)
	if err := checkEndpointKeyspace("consul", s.Consul.Keyspace, ""); err != nil {
		return nil, err
	}
	return openEndpoint(sys, "consul", s.Consul.Addr, s)
}

// readServiceFiles parses the files that --service-files names.
func (s *Settings) readServiceFiles() (*consul.Definitions, error) {
	d, err := consul.ReadDefinitions(s.ServiceFiles)
	if err != nil {
		return nil, usererr.Usagef("--service-files: %s", display.OneLine(err.Error()))
	}
	return d, nil
}

// serveConsul registers the services from files, and then starts serving Consul clients
// if the endpoint is enabled.
func (a *Agent) serveConsul(ctx context.Context, fromFiles *consul.Definitions) error {
	for _, warning := range fromFiles.Warnings {
		a.log.Warn(warning)
	}
	if err := fromFiles.Register(ctx, a.node.Services()); err != nil {
		return usererr.Usagef("--service-files: %s", display.OneLine(err.Error()))
	}
	if a.consul == nil {
		return nil
	}
	if err := consul.RegisterOwnService(ctx, a.node.Services(), a.consul.addr()); err != nil {
		a.log.Warn("failed to register this agent in the service consul; it tries again at its next start", "err", err)
	}
	meta, _ := a.settings.nodeMeta() // validate has reported any error
	server, err := consul.New(a.node, consul.Options{
		Keyspace: a.settings.Consul.Keyspace, Datacenter: a.settings.Datacenter, NodeMeta: meta, Logger: a.log,
		Domain: strings.Trim(cmp.Or(a.settings.DNS.Domain, dns.DefaultDomain), "."),
	})
	if err == nil {
		a.consul.serve(&a.wg, server, a.log)
	}
	return err
}
