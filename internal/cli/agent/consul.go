package agent

import (
	"cmp"
	"context"
	"regexp"

	"github.com/spf13/pflag"

	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/endpoint/consul"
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
	f.StringSliceVar(&s.ServiceFiles, "service-files", nil, "comma-separated files or directories with service definitions in Consul's JSON format, which are registered at startup")
}

// checkDatacenter validates the name of the datacenter.
func (s *Settings) checkDatacenter() error {
	if !datacenterPattern.MatchString(s.Datacenter) {
		return usererr.Usagef("--datacenter %q: use 1 to 63 of a-z 0-9 _ -", display.Printable(s.Datacenter))
	}
	return nil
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
	server, err := consul.New(a.node, consul.Options{Keyspace: a.settings.Consul.Keyspace, Datacenter: a.settings.Datacenter, Logger: a.log})
	if err == nil {
		a.consul.serve(&a.wg, server, a.log)
	}
	return err
}
