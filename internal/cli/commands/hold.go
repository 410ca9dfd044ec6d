package commands

import (
	"context"
	"fmt"
	"log/slog"
	"os/exec"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/cli/notes"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/cli/supervisor"
	"github.com/meshkv/meshkv/internal/format/display"
)

// holdHelp describes what "hold" and "service run" have in common.
const holdHelp = "The entry is bound to this process's connection to the target node, so it disappears everywhere as soon as the\n" +
	"command or meshkv dies. If the node restarts, the command keeps running, and the entry is created again.\n\n" +
	"The exit code is the command's. SIGINT, SIGTERM, SIGHUP and SIGQUIT are forwarded. If meshkv is killed, or the node\n" +
	"refuses the entry later on, the command and its children get SIGTERM, and 5 s later SIGKILL. So do children that\n" +
	"outlive the command. Without a command, the entry is held until meshkv is interrupted."

const holdTimeoutUsage = "how long to wait for the node to create the entry; 0 waits indefinitely"

func (a *app) holdCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "hold KS/KEY VALUE [-- CMD...]",
		Short:   "Keep a key for as long as a command runs",
		Long:    "Put a key, run a command, and delete the key when the command exits.\n\n" + holdHelp,
		Example: "  meshkv hold workers/host-1 10.0.0.5:9000 -- ./worker",
		Args:    argsAndCommand("KS/KEY", "VALUE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			keyspace, key, err := keypath.Parse(args[0])
			if err != nil {
				return err
			}
			entry := client.HoldEntry{Keyspace: keyspace, Key: key, Value: []byte(args[1])}
			return a.holdEntry(cmd.Context(), "key "+display.Printable(args[0]), entry, args[2:])
		},
	}
	return a.clientFlagsWithTimeout(cmd, dialTimeout, holdTimeoutUsage)
}

// holdEntry holds an entry while the command argv runs, or until interrupted if argv is
// empty. what names the entry in messages.
func (a *app) holdEntry(ctx context.Context, what string, entry client.HoldEntry, argv []string) error {
	a.signals.handleHangup()
	if len(argv) > 0 {
		if _, err := exec.LookPath(argv[0]); err != nil {
			return errNoCommand(argv[0])
		}
	}
	starting, cancel := a.deadline(ctx)
	defer cancel()
	dialer := a.dialer()
	dialer.Logger = slog.New(&holdReporter{Handler: slog.DiscardHandler, what: what, note: a.note})
	c, err := dialer.Connect(starting)
	if err != nil {
		return err
	}
	defer c.Close()
	holder, ok := c.(remote.Holder)
	if !ok {
		return fmt.Errorf("hold %s: this connection does not support holds", what)
	}
	replaced := ""
	if entry.Service == nil {
		replaced = notes.Held(starting, c, entry.Keyspace, entry.Key)
	}
	h, err := holder.Hold(starting, entry)
	if err != nil {
		return fmt.Errorf("hold %s: %w", what, err)
	}
	a.note(replaced)
	err = a.whileHolding(ctx, what, h, argv)
	if err := h.Close(); err != nil {
		fmt.Fprintf(a.stderr, "meshkv: the node did not confirm the removal of %s: %s\n", what, display.OneLine(err.Error()))
	}
	if lost := h.Err(); lost != client.ErrClosed {
		return fmt.Errorf("%s is no longer held: %w", what, lost)
	}
	return err
}

// A holdReporter is a log handler that turns the messages of a client's only hold into notes. The
// hold logs an error if it cannot create its entry again, and an info message once it has.
type holdReporter struct {
	slog.Handler
	what    string
	note    func(...string)
	missing atomic.Bool
}

func (h *holdReporter) Enabled(_ context.Context, level slog.Level) bool {
	return level == slog.LevelError || level == slog.LevelInfo
}

func (h *holdReporter) Handle(_ context.Context, r slog.Record) error {
	failed := r.Level == slog.LevelError
	if h.missing.Swap(failed) && !failed {
		h.note(h.what + " is held again")
	}
	for attr := range r.Attrs {
		if failed && attr.Key == "err" {
			h.note(fmt.Sprintf("%s is not held at the moment, and meshkv keeps trying: %s", h.what, display.OneLine(attr.Value.String())))
		}
	}
	return nil
}

// whileHolding runs argv, and closes h as soon as that command exits. Without a
// command, it waits for an interrupt or the end of the hold.
func (a *app) whileHolding(ctx context.Context, what string, h client.Hold, argv []string) error {
	if len(argv) == 0 {
		if err := a.printDone(map[string]bool{"held": true}, "held", what+" is held until interrupted"); err != nil {
			return err
		}
		select {
		case <-h.Done():
			return nil // the caller reports why
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return a.supervise(ctx, supervisor.Options{
		Args: argv, Env: []string{"MESHKV_ADDR=" + a.addr}, Abort: h.Done(), Grace: time.Millisecond,
		OnExit: func() { h.Close() }, // the caller closes it again, and reports an error
	})
}
