package client

import "context"

// The subjects of [Client.Inspect]. It also accepts the names of runtime/pprof
// profiles, such as heap, allocs and mutex.
const (
	InspectMetrics    = "metrics"   // metrics in the Prometheus text format
	InspectSettings   = "settings"  // the agent's configuration as TOML, without secrets
	InspectLog        = "log"       // the most recent log lines
	InspectGoroutines = "goroutine" // goroutine stacks as text
	InspectCPU        = "cpu"       // a CPU profile of a few seconds
)

// Inspect returns debugging data from the node. The argument what is one of the Inspect
// constants or a profile name. Inspect requires admin permission on all keyspaces.
func (c *Client) Inspect(ctx context.Context, what string) ([]byte, error) {
	return documentOf[[]byte](c.Call(ctx, &Call{Op: OpInspect, Key: what}))
}

// Reloaded is the result of [Client.Reload].
type Reloaded struct {
	LogLevel string   `json:"log_level"`
	Changed  []string `json:"changed"` // changed settings that are now in effect
	Restart  []string `json:"restart"` // changed settings that require a restart
	// Warnings describe the parts of the service files that were skipped or reinterpreted.
	Warnings []string `json:"warnings,omitempty" msgpack:",omitempty"`
}

// Reload makes the agent reread its configuration and service files or, if logLevel is debug, info,
// warn or error, set its log level. If a file is invalid, Reload changes nothing and
// returns ErrBadRequest. It requires admin permission on all keyspaces.
func (c *Client) Reload(ctx context.Context, logLevel string) (Reloaded, error) {
	return documentOf[Reloaded](c.Call(ctx, &Call{Op: OpReload, Key: logLevel}))
}
