package commands

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/flagvalue"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/cli/notes"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/cli/supervisor"
	"github.com/meshkv/meshkv/internal/cli/trigger"
	"github.com/meshkv/meshkv/internal/format/display"
)

func (a *app) watchCommand() *cobra.Command {
	var (
		o           client.WatchOptions
		from        string
		only, types string
		untilSynced bool
	)
	cmd := &cobra.Command{
		Use:   "watch KS[/PREFIX] [-- CMD...]",
		Short: "Follow the keys under a prefix, or run a command when they change",
		Long: "Print the state under a prefix, 'synced', and then every change until interrupted.\n" +
			"'-o json' prints one event per line, with a cursor that can be passed to --from. In a strong keyspace, a cursor is a revision\n" +
			"and is valid on every node. All events of a transaction except the last carry the previous revision.\n\n" +
			"With a command, print nothing, and run the command at the start (unless --updates-only) and after changes. Changes\n" +
			"less than " + trigger.Quiet.String() + " apart cause one run, which they delay by at most " + trigger.MaxDelay.String() + ". Runs never overlap; changes during a run cause\n" +
			"one more. If the command fails, that is reported, and the watch continues. It also waits for an absent node\n" +
			"indefinitely, and then runs the command if keys have changed meanwhile.",
		Example: "  meshkv watch config\n  meshkv watch hosts/rack-1/ --updates-only -o json\n  meshkv watch config/proxy/ -- systemctl reload proxy",
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 { // with or without a --
				return nil
			}
			return argsAndCommand("KS[/PREFIX]")(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			keyspace, prefix, err := keypath.ParsePrefix(args[0])
			if err != nil {
				return err
			}
			if len(args) > 1 && (untilSynced || from != "") {
				return usererr.Usagef("a command cannot be combined with --until-synced or --from")
			}
			if untilSynced && (o.UpdatesOnly || from != "") {
				return usererr.Usagef("--until-synced exits after printing the existing keys, so it cannot be combined with --updates-only or --from")
			}
			if o.Exact && from == "" {
				return usererr.Usagef("--exact requires --from")
			}
			if o.Only, err = client.ParseEventSet(only); err != nil {
				return usererr.Usagef("--only: %w", err)
			}
			if o.Types, err = client.ParseTypes(types); err != nil {
				return usererr.Usagef("--types: %w", err)
			}
			if len(args) > 1 {
				return a.runOnChanges(cmd.Context(), keyspace, prefix, o, args[1:])
			}
			o.From = client.Cursor(from)
			return a.watch(cmd.Context(), keyspace, prefix, &o, untilSynced)
		},
	}
	cmd.Flags().StringVar(&from, "from", "", "resume after the event with this cursor, as printed by -o json; in a strong keyspace, a cursor is a revision")
	cmd.Flags().BoolVar(&o.Exact, "exact", false, "with --from: if the missed events were compacted, fail instead of sending a snapshot (strong keyspaces only)")
	cmd.Flags().BoolVar(&o.UpdatesOnly, "updates-only", false, "skip the initial snapshot")
	cmd.Flags().StringVar(&only, "only", "", "report only these kinds of changes, comma-separated: put,deleted,expired,owner-failed")
	cmd.Flags().StringVar(&types, "types", "", "report only keys of these types, comma-separated: register, counter, set, map, flag, inverse-flag, log or bounded")
	cmd.Flags().BoolVar(&o.NotMine, "not-mine", false, "skip changes made on the node that serves the watch (eventual keyspaces only)")
	cmd.Flags().BoolVar(&untilSynced, "until-synced", false, "exit after the initial snapshot")
	a.clientFlags(cmd)
	cmd.Flags().Lookup("timeout").Usage = "give up if the watch has not started after this long"
	return cmd
}

// watch prints events until ctx is done. --timeout applies only to opening the watch.
func (a *app) watch(ctx context.Context, keyspace, prefix string, o *client.WatchOptions, untilSynced bool) error {
	opening, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var timer *time.Timer
	if a.timeout > 0 {
		timer = time.AfterFunc(a.timeout, func() { cancel(fmt.Errorf("open the watch: %w", client.ErrTimeout)) })
		defer timer.Stop()
	}
	c, w, err := a.openWatch(opening, keyspace, prefix, o)
	if err != nil {
		if cause := context.Cause(opening); errors.Is(cause, client.ErrTimeout) {
			return cause
		}
		return err
	}
	if timer != nil {
		timer.Stop()
	}
	defer c.Close()
	defer w.Close()
	ks := client.NewKeyspace(c, keyspace)
	// Only a complete snapshot shows that the prefix matches nothing.
	noteEmpty := a.output == formatTable && !o.UpdatesOnly && o.From == ""
	for {
		ev, err := w.Next(ctx)
		switch {
		case errors.Is(err, client.ErrUnavailable):
			return &usererr.Error{
				Text:  fmt.Sprintf("watch: the node at %s was not reachable for %v", a.addr, remote.WatchTimeout),
				Cause: client.ErrUnavailable, // not ErrTimeout, because --timeout was not the cause
			}
		case err != nil:
			return fmt.Errorf("watch: %w", err)
		case ev.Type == client.EventSynced && noteEmpty:
			a.note("no key matches yet" + notes.PrefixHint(keyspace, prefix))
		}
		noteEmpty = noteEmpty && ev.Type == client.EventHeartbeat
		var entry flagvalue.Entry
		if ev.Type == client.EventPut {
			entry = flagvalue.Read(ctx, ks, ev.Entry, false) // a newer value has its own event
		}
		if err := printEvent(a.stdout, a.output, ev, entry); err != nil {
			return err
		}
		if untilSynced && ev.Type == client.EventSynced {
			return nil
		}
	}
}

// runOnChanges runs the command argv after each burst of changes, until ctx is done.
func (a *app) runOnChanges(ctx context.Context, keyspace, prefix string, o client.WatchOptions, argv []string) error {
	if _, err := exec.LookPath(argv[0]); err != nil {
		return errNoCommand(argv[0])
	}
	a.signals.handleHangup()
	stderr := a.stderr // the command writes to it directly
	a.queueStderr()
	report := func(format string, args ...any) { fmt.Fprintf(a.stderr, "meshkv: "+format+"\n", args...) }
	t := trigger.Trigger{
		Open: func(ctx context.Context) (io.Closer, client.Watch, error) {
			c, w, err := a.openWatch(ctx, keyspace, prefix, &o)
			if err == nil {
				return c, w, nil
			}
			tried := a.addr
			if a.preferSocket(); a.addr == tried { // the socket does not exist before the agent starts
				return nil, nil, err
			}
			return a.openWatch(ctx, keyspace, prefix, &o)
		},
		Action: func(ctx context.Context) {
			code, err := supervisor.Run(ctx, supervisor.Options{
				Args: argv, Env: []string{"MESHKV_ADDR=" + a.addr}, Stdout: a.stdout, Stderr: stderr, KillAfter: a.killAfter,
				OnLinger: func(int) { report("the next run waits for processes that the command has left running") },
				Watchdog: func(err error) { report("the command's children may keep running if meshkv is killed: %v", err) },
			})
			if err == nil && code != 0 {
				err = &childExit{code}
			}
			if err != nil && ctx.Err() == nil {
				report("%v; it runs again after the next change", err)
			}
		},
		UpdatesOnly: o.UpdatesOnly,
		Unavailable: func(err error) { report("waiting for the node: %s", display.OneLine(err.Error())) },
	}
	o.UpdatesOnly = false
	return t.Run(ctx)
}

func (a *app) openWatch(ctx context.Context, keyspace, prefix string, o *client.WatchOptions) (remote.Node, client.Watch, error) {
	c, err := a.dialer().Connect(ctx)
	if err != nil {
		return nil, nil, err
	}
	ks, err := c.Keyspace(ctx, keyspace)
	if err != nil {
		c.Close()
		return nil, nil, fmt.Errorf("open keyspace %s: %w", keyspace, err)
	}
	w, err := ks.Watch(ctx, prefix, o)
	if err != nil {
		c.Close()
		return nil, nil, fmt.Errorf("watch: %w", err)
	}
	return c, w, nil
}

// printEvent writes a watch event in the given output format. put is the entry of a put event.
func printEvent(w io.Writer, format string, ev client.Event, put flagvalue.Entry) (err error) {
	switch {
	case format == formatJSON:
		return display.WriteJSON(w, put.Extend(ev))
	case format == formatRaw && ev.Type == client.EventPut:
		_, err = fmt.Fprintf(w, "put\t%s\t%s\n", display.Printable(ev.Entry.Key), display.Printable(put.Raw()))
	case format == formatRaw && ev.Type == client.EventDelete:
		_, err = fmt.Fprintf(w, "%s\t%s\n", ev.Type, display.Printable(ev.Entry.Key))
	case ev.Type == client.EventPut:
		ev.Entry = put.Row()
		fallthrough
	default:
		err = display.WriteEvent(w, ev)
	}
	return err
}
