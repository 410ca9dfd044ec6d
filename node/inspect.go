package node

import (
	"bytes"
	"context"
	"fmt"
	"runtime/pprof"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// cpuProfileDuration is how long Inspect records a CPU profile.
const cpuProfileDuration = 3 * time.Second

// An Agent gives a node access to the process that runs it, such as "meshkv agent". It
// must be safe for concurrent use.
type Agent interface {
	// Settings returns the agent's configuration as a TOML file, without secrets.
	Settings() []byte
	// Log returns the most recent part of the agent's log.
	Log() []byte
	// Reload re-reads the configuration. If logLevel is not empty, it sets the log
	// level instead.
	Reload(logLevel string) (client.Reloaded, error)
}

// errNoAgent is returned by a node that is embedded without a Config.Agent.
var errNoAgent = fmt.Errorf("%w: this node does not run in 'meshkv agent'; an embedded node supports this operation only if Config.Agent is set", client.ErrBadRequest)

// Inspect returns diagnostic data, such as metrics, the log or a profile. The string
// argument selects the kind of data; see [client.Client.Inspect] for its values.
func (n *Node) Inspect(ctx context.Context, what string) ([]byte, error) {
	var b bytes.Buffer
	switch what {
	case client.InspectMetrics:
		return n.metricsText()
	case client.InspectSettings, client.InspectLog:
		switch {
		case n.cfg.Agent == nil:
			return nil, errNoAgent
		case what == client.InspectLog:
			return n.cfg.Agent.Log(), nil
		}
		return n.cfg.Agent.Settings(), nil
	case client.InspectCPU:
		if err := pprof.StartCPUProfile(&b); err != nil {
			return nil, fmt.Errorf("%w: %w", client.ErrConflict, err)
		}
		defer pprof.StopCPUProfile()
		if wait.Sleep(ctx, cpuProfileDuration) != nil {
			return nil, context.Cause(ctx)
		}
		pprof.StopCPUProfile() // flushes the profile; the deferred call is then a no-op
		return b.Bytes(), nil
	}
	p := pprof.Lookup(what)
	if p == nil {
		return nil, fmt.Errorf("%w: cannot inspect %.64q: unknown item of diagnostic data", client.ErrBadRequest, what)
	}
	debug := 0
	if what == client.InspectGoroutines {
		debug = 2 // pprof's debug level for full stack traces as text
	}
	err := p.WriteTo(&b, debug)
	return b.Bytes(), err
}

// Reload makes the [Agent] re-read its configuration, or sets the log level. See
// [client.Client.Reload].
func (n *Node) Reload(_ context.Context, logLevel string) (client.Reloaded, error) {
	if n.cfg.Agent == nil {
		return client.Reloaded{}, errNoAgent
	}
	return n.cfg.Agent.Reload(logLevel)
}
