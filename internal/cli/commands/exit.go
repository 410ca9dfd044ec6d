package commands

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/advice"
)

// Exit codes, shared by all commands and documented in docs/reference/cli.md.
const (
	codeOK          = 0
	codeError       = 1
	codeUsage       = 2
	codeNotFound    = 3
	codeConflict    = 4
	codeUnavailable = 5
	codeDenied      = 6
	codeTimeout     = 124
	codeInterrupted = 130
)

var (
	errInterrupted = usererr.ErrInterrupted
	// errSilent makes a command exit with code 1 without an error line, because it has
	// already printed the problem.
	errSilent = errors.New("the problem was already reported")
)

// exitCode maps a command's error to its exit code.
func exitCode(ctx context.Context, err error) int {
	var (
		usage *usererr.UsageError
		child *childExit
	)
	switch {
	case err == nil:
		return codeOK
	case errors.As(err, &child):
		return child.code
	case errors.As(err, &usage):
		return codeUsage
	case interrupted(ctx, err):
		return codeInterrupted
	case errors.Is(err, client.ErrNoQuorum), errors.Is(err, client.ErrWriteConcern): // checked before ErrTimeout, which these errors may also wrap
		return codeUnavailable
	case errors.Is(err, client.ErrUnknownOutcome):
		// The write may have been applied, so a retry could apply it twice. Return the
		// generic exit code, because scripts retry on the codes for timeout and
		// unavailable.
		return codeError
	case errors.Is(err, client.ErrTimeout), errors.Is(err, context.DeadlineExceeded):
		return codeTimeout
	case errors.Is(err, client.ErrBadRequest), errors.Is(err, client.ErrFutureRevision):
		return codeUsage
	case errors.Is(err, client.ErrNotFound) && !errors.Is(err, client.ErrJoining): // with both, the keyspace may exist
		return codeNotFound
	case errors.Is(err, client.ErrConflict), errors.Is(err, client.ErrSessionLost), errors.Is(err, client.ErrNotHeld),
		errors.Is(err, client.ErrPoolExhausted), errors.Is(err, client.ErrFrozen):
		return codeConflict
	case errors.Is(err, client.ErrDenied):
		return codeDenied
	case errors.Is(err, client.ErrUnavailable), errors.Is(err, client.ErrJoining),
		errors.Is(err, client.ErrDraining), errors.Is(err, client.ErrOverloaded), errors.Is(err, client.ErrNotCaughtUp):
		return codeUnavailable
	}
	return codeError
}

// interrupted reports whether err was caused only by SIGINT or SIGTERM.
func interrupted(ctx context.Context, err error) bool {
	return errors.Is(err, errInterrupted) ||
		errors.Is(context.Cause(ctx), errInterrupted) && errors.Is(err, context.Canceled)
}

// errorLine formats err as one line, with a suggested action if there is one. It
// returns "" if nothing should be printed.
func errorLine(ctx context.Context, err error, in advice.Invocation) string {
	switch {
	case errors.Is(err, errSilent), errors.As(err, new(*childExit)):
		return ""
	case interrupted(ctx, err):
		return "interrupted"
	}
	return advice.Line(err, in)
}

// A childExit makes meshkv exit with the exit code of the command that it ran.
type childExit struct{ code int }

func (e *childExit) Error() string { return fmt.Sprintf("the command exited with code %d", e.code) }

// errNoCommand reports that meshkv cannot run the command that the user has named.
func errNoCommand(name string) error {
	fix := "check the command's name, its permissions and PATH"
	if _, err := exec.LookPath("./" + name); err == nil && !strings.Contains(name, "/") {
		fix = "for the file in the current directory, write ./" + name
	} else if strings.Contains(name, " ") {
		fix += "; for a whole command line, remove the quotes, or use sh -c '...'"
	}
	return usererr.WithFix(usererr.Usagef("%s: command not found, or not executable", name), fix)
}
