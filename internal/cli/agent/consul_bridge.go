package agent

import (
	"context"
	"time"

	"github.com/spf13/pflag"

	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/endpoint/consulbridge"
	"github.com/meshkv/meshkv/internal/endpoint/consulbridge/consulclient"
	"github.com/meshkv/meshkv/node"
)

// firstReadTimeout is how long the start waits for the Consul agent, so that the first answers have its services.
const firstReadTimeout = 2 * time.Second

// BridgeSettings configure the bridge to a Consul agent.
type BridgeSettings struct {
	Addr      string // empty disables the bridge
	TokenFile string
	Export    bool
}

func (s *BridgeSettings) addFlags(f *pflag.FlagSet) {
	f.StringVar(&s.Addr, "consul-bridge", "", "HTTP address of the Consul agent on this host, whose services, check results and maintenance the node publishes as its own (default: disabled)")
	f.StringVar(&s.TokenFile, "consul-bridge-token-file", "", "file with the ACL token for --consul-bridge (default: CONSUL_HTTP_TOKEN_FILE or CONSUL_HTTP_TOKEN)")
	f.BoolVar(&s.Export, "consul-bridge-export", false, "with --consul-bridge, also register the node's own services and their health at the Consul agent")
}

// A bridgeHost implements services.BridgeHost.
type bridgeHost struct {
	node.Agent
	enabled bool
}

func (h bridgeHost) Bridges() bool { return h.enabled }

// bridgeClient returns the client for the Consul agent, or nil if the bridge is disabled.
func (o *Options) bridgeClient() (*consulclient.Client, error) {
	s := &o.Settings.ConsulBridge
	if s.Addr == "" {
		return nil, nil
	}
	c, err := consulclient.New(consulclient.Options{Addr: s.Addr, TokenFile: s.TokenFile, Getenv: o.getenv, Dial: o.System.Dial, Timeout: consulbridge.RequestTimeout})
	if err != nil {
		return nil, usererr.Usagef("--consul-bridge: %w", err)
	}
	return c, nil
}

// startBridge publishes the services of the Consul agent, declares the service files that need no
// trial, and adds the tasks that keep both sides current.
func (a *Agent) startBridge(ctx context.Context, consul *consulclient.Client) {
	if consul == nil {
		return
	}
	own := consulbridge.Settings{Datacenter: a.settings.Datacenter, DNSOnlyPassing: a.settings.DNS.OnlyPassing}
	if a.settings.DNS.Addr != "" {
		own.DNSDomain = a.settings.dnsDomain()
	}
	follower := consulbridge.NewFollower(a.node, consul, own)
	ctx, cancel := context.WithTimeout(ctx, firstReadTimeout)
	defer cancel()
	follower.Step(ctx)
	a.handovers.Advance()
	a.tasks = append(a.tasks, a.handovers.Run, func(ctx context.Context) {
		defer consul.Close()
		follower.Run(ctx)
	})
	if a.settings.ConsulBridge.Export {
		a.tasks = append(a.tasks, consulbridge.NewExporter(a.node, consul).Run)
	}
}
