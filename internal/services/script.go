package services

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/client"
)

const (
	// MaxScriptOutput is how many bytes of a script's output the node keeps.
	MaxScriptOutput      = maxOutput
	defaultScriptTimeout = 30 * time.Second
	// killTimeout is how long a script may take to die after its timeout.
	killTimeout = 5 * time.Second
)

// A Script is the command of a script check. A client.HealthCheck cannot express one, so no
// API call, stored definition or replicated record can make a node run a command. Scripts
// enter a catalog only through [Declarations], and are compared with reflect.DeepEqual. Between
// runs of a node, [Handovers] compares their JSON encodings.
type Script interface {
	// Run executes the command, kills it when ctx is done, and returns once it has exited.
	Run(ctx context.Context) (exitCode int, output string, err error)
}

// runScript runs a script check once, and reports the result. A process that hangs in the
// kernel cannot be killed. It makes the check critical, and no second one is started.
func runScript(ctx context.Context, s Script, timeout time.Duration, report func(client.CheckStatus, string)) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	stuck := time.AfterFunc(timeout+killTimeout, func() {
		report(client.CheckCritical, fmt.Sprintf("script: no result within %s, and the process cannot be killed", timeout))
	})
	code, output, err := s.Run(ctx)
	stuck.Stop()
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		report(client.CheckCritical, fmt.Sprintf("script: no result within %s", timeout))
	case err != nil:
		report(client.CheckCritical, "script: "+err.Error())
	case code == 0:
		report(client.CheckPassing, output)
	case code == 1:
		report(client.CheckWarning, cmp.Or(output, "script: exit code 1"))
	default:
		report(client.CheckCritical, cmp.Or(output, fmt.Sprintf("script: exit code %d", code)))
	}
}
