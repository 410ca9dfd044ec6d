package agent

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"

	"github.com/meshkv/meshkv/internal/cli/supervisor"
	"github.com/meshkv/meshkv/internal/services"
)

// sandboxHint ends the output of a script check that fails in the sandbox of the packaged unit.
const sandboxHint = "\n(if the unit's sandbox is the cause, install the drop-in /usr/share/meshkv/script-checks.conf)"

// A scriptRunner holds what the script checks of an agent share. The zero value suffices for
// checks that are only validated.
type scriptRunner struct {
	log    *slog.Logger
	warned sync.Once
}

func (r *scriptRunner) newCommand(args []string) services.Script { return command{args, r} }

// warnUnguarded logs only the first error, because every run of every check would repeat it.
func (r *scriptRunner) warnUnguarded(err error) {
	r.warned.Do(func() { r.log.Warn("script checks may keep running if the agent is killed", "err", err) })
}

// A command is the program of a script check, and its arguments.
type command struct {
	Args   []string // exported for the JSON encoding; see services.Script
	runner *scriptRunner
}

// Run implements services.Script.
func (c command) Run(ctx context.Context) (int, string, error) {
	code, output, err := supervisor.Capture(ctx, c.Args, services.MaxScriptOutput, c.runner.warnUnguarded)
	switch {
	case !sandboxed():
	case err != nil:
		err = fmt.Errorf("%w%s", err, sandboxHint)
	case code != 0:
		output = withSandboxHint(code, output)
	}
	return code, output, err
}

func withSandboxHint(code int, output string) string {
	output = cmp.Or(strings.TrimSpace(output), fmt.Sprintf("script: exit code %d", code))
	return output[:min(len(output), services.MaxScriptOutput-len(sandboxHint))] + sandboxHint
}

// sandboxed reports whether systemd runs this process without the drop-in for script checks,
// which grants CAP_NET_RAW.
var sandboxed = sync.OnceValue(func() bool {
	status, _ := os.ReadFile("/proc/self/status") // other systems have no such sandbox
	return os.Getenv("INVOCATION_ID") != "" && lacksRawSockets(string(status))
})

// lacksRawSockets reports whether the text of /proc/PID/status has a bounding set without CAP_NET_RAW.
func lacksRawSockets(status string) bool {
	const capNetRaw = 1 << 13
	var bounding uint64
	_, value, _ := strings.Cut(status, "CapBnd:")
	_, err := fmt.Sscanf(value, "%x", &bounding)
	return err == nil && bounding&capNetRaw == 0
}
