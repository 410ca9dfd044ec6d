package redis

import (
	"slices"
	"time"

	"github.com/meshkv/meshkv/node/api"
)

// callerErrors are the Redis error codes that blame the client and not the node. The
// generic code ERR is not listed, because it also covers timeouts.
var callerErrors = []string{"WRONGTYPE", "NOAUTH", "NOPERM", "WRONGPASS", "NOPROTO", "READONLY", "EXECABORT"}

// report passes a command that has just been answered to the node's tracing, if that is enabled. In a pipeline, the duration includes
// the wait for earlier commands.
func (c *conn) report(cmd *command, isError bool) {
	report := c.server.api.Reporter()
	if report == nil {
		return
	}
	r := api.Request{Transport: "redis", Operation: cmd.name, Keyspace: c.keyspace, Start: c.received, Took: time.Since(c.received), Code: "ok"}
	if isError {
		r.Code, r.Failed = c.out.code, !slices.Contains(callerErrors, c.out.code)
	}
	report(r)
}
