package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/cli/remote"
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
		Use:   "watch KS[/PREFIX]",
		Short: "Print the keys under a prefix, then follow their changes",
		Long: "Print the state under a prefix, 'synced', and then every change until interrupted.\n" +
			"'-o json' prints one event per line, with a cursor that can be passed to --from. In a strong keyspace, a cursor is a revision\n" +
			"and is valid on every node. All events of a transaction except the last carry the previous revision.",
		Example: "  meshkv watch config\n  meshkv watch hosts/rack-1/ --updates-only -o json",
		Args:    exactArgs("KS[/PREFIX]"),
		RunE: func(cmd *cobra.Command, args []string) error {
			keyspace, prefix, err := keypath.ParsePrefix(args[0])
			if err != nil {
				return err
			}
			if untilSynced && (o.UpdatesOnly || from != "") {
				return usererr.Usagef("--until-synced exits after printing the existing keys, so it cannot be combined with --updates-only or --from")
			}
			if o.Exact && from == "" {
				return usererr.Usagef("--exact requires --from")
			}
			if o.Only, err = client.ParseEventSet(only); err != nil {
				return usererr.Usagef("--only: %v", err)
			}
			if o.Types, err = client.ParseTypes(types); err != nil {
				return usererr.Usagef("--types: %v", err)
			}
			o.From = client.Cursor(from)
			return a.watch(cmd.Context(), keyspace, prefix, &o, untilSynced)
		},
	}
	cmd.Flags().StringVar(&from, "from", "", "resume after the event with this cursor, as printed by -o json; in a strong keyspace, a cursor is a revision")
	cmd.Flags().BoolVar(&o.Exact, "exact", false, "with --from: if the missed events were compacted, fail instead of sending a snapshot (strong keyspaces only)")
	cmd.Flags().BoolVar(&o.UpdatesOnly, "updates-only", false, "skip the initial snapshot")
	cmd.Flags().StringVar(&only, "only", "", "report only these kinds of changes, comma-separated: put,deleted,expired,owner-failed")
	cmd.Flags().StringVar(&types, "types", "", "report only keys of these types, comma-separated: register,counter,set,map,flag,inverse-flag,log,bounded")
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
	return a.printEvents(ctx, w, untilSynced)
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

func (a *app) printEvents(ctx context.Context, w client.Watch, untilSynced bool) error {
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
		}
		if err := printEvent(a.stdout, a.output, ev); err != nil {
			return err
		}
		if untilSynced && ev.Type == client.EventSynced {
			return nil
		}
	}
}

// printEvent writes a watch event in the given output format.
func printEvent(w io.Writer, format string, ev client.Event) (err error) {
	switch {
	case format == formatJSON:
		return display.WriteJSON(w, ev)
	case format == formatRaw && ev.Type == client.EventPut:
		_, err = fmt.Fprintf(w, "put\t%s\t%s\n", display.Printable(ev.Entry.Key), display.Printable(string(ev.Entry.Value)))
	case format == formatRaw && ev.Type == client.EventDelete:
		_, err = fmt.Fprintf(w, "%s\t%s\n", ev.Type, display.Printable(ev.Entry.Key))
	default:
		err = display.WriteEvent(w, ev)
	}
	return err
}
