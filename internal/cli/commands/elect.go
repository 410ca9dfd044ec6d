package commands

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/format/display"
)

func (a *app) electCommand() *cobra.Command {
	var (
		f       lockFlags
		observe bool
	)
	cmd := &cobra.Command{
		Use:   "elect KS/NAME VALUE [-- CMD...]",
		Short: "Run a command as an elected leader, or observe the leader",
		Long: "Wait until this process wins an election in a strong keyspace, run a command, and resign. Observers see VALUE.\n" +
			"The command gets the term, a fencing token, in MESHKV_ELECTION_TOKEN and MESHKV_FENCING_TOKEN.\n" +
			"If leadership is lost, the command is terminated as with 'meshkv lock'. Without a command, meshkv leads until interrupted.\n" +
			"'meshkv elect KS/NAME --observe' prints the leader and every change. It prints 'unknown' within seconds if the\n" +
			"keyspace loses its quorum.",
		Example: "  meshkv elect locks/scheduler host-1 -- ./scheduler\n  meshkv elect locks/scheduler --observe -o json",
		Args: func(cmd *cobra.Command, args []string) error {
			if observe {
				return exactArgs("KS/NAME")(cmd, args)
			}
			return argsAndCommand("KS/NAME", "VALUE")(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			keyspace, name, err := keypath.Parse(args[0])
			if err != nil {
				return err
			}
			if observe {
				return a.observe(cmd.Context(), keyspace, name)
			}
			if err := f.check(); err != nil {
				return err
			}
			value := []byte(args[1])
			return a.hold(cmd.Context(), lockRequest{
				what: "election", keyspace: keyspace, name: name, lockFlags: f, argv: args[2:],
				acquire: func(ctx context.Context, s client.Strong) (client.Held, error) {
					return s.Campaign(ctx, name, value, &client.LockOptions{TTL: f.ttl})
				},
			})
		},
	}
	cmd.Flags().BoolVar(&observe, "observe", false, "only print the leader and its changes")
	return a.holdFlags(cmd, &f)
}

// observe prints each change of leader until ctx is done. --timeout applies only to the
// setup.
func (a *app) observe(ctx context.Context, keyspace, name string) error {
	opening, cancel := a.deadline(ctx)
	defer cancel()
	c, err := a.dialer().Connect(opening)
	if err != nil {
		return err
	}
	defer c.Close()
	s, err := c.Strong(opening, keyspace)
	if err != nil {
		return fmt.Errorf("open keyspace %s: %w", keyspace, err)
	}
	o, err := s.Observe(opening, name)
	if err != nil {
		return fmt.Errorf("elect: %w", err)
	}
	defer o.Close()
	for {
		leader, err := o.Next(ctx)
		if err != nil {
			return fmt.Errorf("elect: %w", err)
		}
		if err := printLeader(a.stdout, a.output, leader); err != nil {
			return err
		}
	}
}

func printLeader(w io.Writer, format string, l client.Leader) (err error) {
	switch {
	case format == formatJSON:
		return display.WriteJSON(w, l)
	case format == formatRaw:
		value := ""
		if l.Elected {
			value = display.Printable(string(l.Value))
		}
		_, err = fmt.Fprintln(w, value)
	case !l.Known && !l.Elected:
		_, err = fmt.Fprintln(w, "unknown  (no quorum; there was no leader)")
	case !l.Known:
		_, err = fmt.Fprintf(w, "unknown  (no quorum; the last leader was %s, token %d)\n", display.Shorten(l.Value), l.Token)
	case !l.Elected:
		_, err = fmt.Fprintln(w, "no leader")
	default:
		_, err = fmt.Fprintf(w, "leader   %s  (token %d)\n", display.Shorten(l.Value), l.Token)
	}
	return err
}
