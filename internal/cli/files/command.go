package files

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/internal/cli/files/mountns"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
	"github.com/meshkv/meshkv/internal/cli/supervisor"
)

// A Command is a check or a reload. It runs in the given directory, and its error includes its output.
type Command func(ctx context.Context, dir string) error

// Shell returns a Command that runs a line with /bin/sh, and kills it after the timeout.
// For an empty line, it returns nil. The Command logs a warning if it may survive this process.
func Shell(log *slog.Logger, line string, timeout time.Duration) Command {
	if line == "" {
		return nil
	}
	return func(ctx context.Context, dir string) error { return runShell(ctx, log, line, dir, timeout, nil) }
}

// ShellAt is like [Shell], but the command sees its directory at the path at. ShellAt fails if this
// process cannot create the mount namespace for that.
func ShellAt(ctx context.Context, log *slog.Logger, line string, timeout time.Duration, at string) (Command, error) {
	at, err := filepath.Abs(at)
	if err != nil || line == "" {
		return nil, err
	}
	const probed, probeTimeout = "/dev", 30 * time.Second // unlike at, this directory exists already
	if err := runShell(ctx, log, ":", probed, probeTimeout, func(cmd *exec.Cmd) { mountns.Wrap(cmd, probed, probed) }); err != nil {
		return nil, fmt.Errorf("create a mount namespace: %w", err)
	}
	return func(ctx context.Context, dir string) error {
		readOnly, err := mountns.ReadOnly(dir, at)
		if err != nil {
			return err
		}
		err = runShell(ctx, log, line, at, timeout, func(cmd *exec.Cmd) { mountns.Wrap(cmd, dir, at) })
		if err != nil && len(readOnly) > 0 {
			return fmt.Errorf("%w; these paths were read-only, because they are too large or impossible to copy: %s; if the check must write to one, move it out of %s and leave a symbolic link",
				err, plan.ListNames(readOnly), at)
		}
		return err
	}, nil
}

func runShell(ctx context.Context, log *slog.Logger, line, dir string, timeout time.Duration, adjust func(*exec.Cmd)) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var out excerpt
	warn := func(err error) { log.Warn("the check or reload may keep running if sync is killed", "err", err) }
	code, err := supervisor.CaptureTo(ctx, []string{"/bin/sh", "-c", `cd "$1" && exec /bin/sh -c "$2"`, "sh", dir, line}, &out, adjust, warn)
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		err = fmt.Errorf("killed after %s", timeout)
	case err != nil || code == 0:
		return err
	case code == 127: // the shell's "command not found"
		err = fmt.Errorf("exit code %d (install the command on this host, or correct its name in the flags of 'meshkv files sync')", code)
	default:
		err = fmt.Errorf("exit code %d", code)
	}
	if output := truncate(string(out)); output != "" {
		return fmt.Errorf("%w: %s", err, output)
	}
	return err
}

// An excerpt keeps enough of the start and the end of a command's output for truncate.
type excerpt []byte

func (e *excerpt) Write(p []byte) (int, error) {
	*e = append(*e, p...)
	if len(*e) > 2*maxReasonBytes {
		*e = slices.Delete(*e, maxReasonBytes, len(*e)-maxReasonBytes)
	}
	return len(p), nil
}

// truncate shortens a reason to maxReasonBytes of valid UTF-8. It drops the middle, because some
// programs print their error first, and others last.
func truncate(reason string) string {
	const gap = " [...] "
	if reason = strings.TrimSpace(reason); len(reason) > maxReasonBytes {
		half := (maxReasonBytes - len(gap)) / 2
		reason = reason[:half] + gap + reason[len(reason)-half:]
	}
	return strings.ToValidUTF8(reason, "?")
}
