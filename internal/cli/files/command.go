package files

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/meshkv/meshkv/internal/cli/supervisor"
)

// A Command is a check or a reload. It runs in the given directory, and its error includes its output.
type Command func(ctx context.Context, dir string) error

// Shell returns a Command that runs a line with /bin/sh, and kills it after the timeout.
// For an empty line, it returns nil.
func Shell(line string, timeout time.Duration) Command {
	if line == "" {
		return nil
	}
	return func(ctx context.Context, dir string) error {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		code, output, err := supervisor.Capture(ctx, []string{"/bin/sh", "-c", `cd "$1" && exec /bin/sh -c "$2"`, "sh", dir, line}, maxReasonBytes)
		switch output = strings.TrimSpace(output); {
		case errors.Is(err, context.DeadlineExceeded):
			return fmt.Errorf("killed after %s", timeout)
		case err != nil || code == 0:
			return err
		case output == "":
			return fmt.Errorf("exit code %d", code)
		}
		return fmt.Errorf("exit code %d: %s", code, output)
	}
}
