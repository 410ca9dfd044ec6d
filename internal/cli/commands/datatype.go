package commands

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"iter"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/cli/notes"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
)

// typeCommand returns the parent command for a data type, such as "set", with the given
// subcommands.
func (a *app) typeCommand(use, short, long string, commands ...*cobra.Command) *cobra.Command {
	cmd := parentCommand(use, short)
	cmd.Long = long
	for _, c := range commands {
		cmd.AddCommand(a.clientFlags(a.consistencyTokenFlags(c)))
	}
	return cmd
}

// atLeastArgs requires the named positional arguments, and accepts any number of
// further ones.
func atLeastArgs(names ...string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) < len(names) {
			return usererr.Usagef("%s is missing: usage: %s", names[len(args)], cmd.UseLine())
		}
		return nil
	}
}

// withNegativeNumberHint makes cmd's flag errors explain how to pass a negative number,
// which pflag would parse as a flag.
func withNegativeNumberHint(cmd *cobra.Command, example string) *cobra.Command {
	cmd.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		return usererr.Usagef("%w; put a negative number after --: %s; '%s --help' lists the flags", err, example, cmd.CommandPath())
	})
	return cmd
}

func parseNumber(name, text string) (int64, error) {
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return 0, usererr.Usagef("%s %q is not a 64-bit integer; write a whole number, such as 5", name, display.Printable(text))
	}
	return n, nil
}

// expiryFlags holds --ttl and --ephemeral for set elements and map fields.
type expiryFlags struct {
	ttl       time.Duration
	ephemeral bool
}

func (l *expiryFlags) flags(cmd *cobra.Command, what string) *cobra.Command {
	cmd.Flags().DurationVar(&l.ttl, "ttl", 0, "let the "+what+" expire after this long")
	cmd.Flags().BoolVar(&l.ephemeral, "ephemeral", false, "remove the "+what+" when the node that accepted the write fails or leaves")
	return cmd
}

func (l *expiryFlags) check() error {
	if l.ttl < 0 {
		return usererr.Usagef("--ttl %v: must not be negative", l.ttl)
	}
	return nil
}

// change modifies the key at address, which has the form KEYSPACE/KEY. It calls build
// to get the changes and applies them. It then prints the word in done, such as
// "added", followed by the key's new version.
func (a *app) change(ctx context.Context, address, done string, concern *writeConcern, build func(key string) ([]client.Change, error)) error {
	keyspace, key, err := keypath.Parse(address)
	if err != nil {
		return err
	}
	changes, err := build(key)
	if err != nil {
		return err
	}
	return a.update(ctx, keyspace, done, changes, concern)
}

func (a *app) update(ctx context.Context, keyspace, done string, changes []client.Change, concern *writeConcern) error {
	acks, err := parseAcks(concern.acks)
	if err != nil {
		return err
	}
	return a.withNodeAndKeyspace(ctx, keyspace, func(ctx context.Context, c remote.Node, ks client.Keyspace) error {
		effect := notes.Changes(ctx, ks, changes)
		v, err := ks.Update(ctx, changes, &client.UpdateOptions{Durable: concern.durable, Acks: acks, After: client.Token(a.after), Token: a.wantedToken()})
		if err != nil {
			return fmt.Errorf("update: %w", err)
		}
		if v.IsZero() {
			effect = cmp.Or(notes.Lookup(ctx, c, keyspace).Absent(), effect, "nothing in "+keyspace+" matched, so nothing was changed")
		}
		a.note(effect, notes.Written(ctx, c, keyspace, v))
		return a.printVersion(done, v)
	})
}

// writeConcern holds --durable and --acks, which decide when a write counts as
// complete.
type writeConcern struct {
	durable bool
	acks    string
}

func (c *writeConcern) flags(cmd *cobra.Command) *cobra.Command {
	cmd.Flags().BoolVar(&c.durable, "durable", false, "wait until the change is on disk, on this node and on the members counted by --acks")
	acksFlag(cmd, &c.acks)
	return cmd
}

// view reads the key at address and passes it to print, or prints it as JSON. It fails
// unless the key has one of the given types.
func (a *app) view(ctx context.Context, address, after string, print func(client.View) error, types ...client.Type) error {
	keyspace, key, err := keypath.Parse(address)
	if err != nil {
		return err
	}
	return a.withKeyspace(ctx, keyspace, func(ctx context.Context, ks client.Keyspace) error {
		v, err := ks.View(ctx, key, &client.GetOptions{After: client.Token(after), Token: a.wantedToken()})
		if err != nil {
			return fmt.Errorf("get %s: %w", display.Printable(address), err)
		}
		for _, want := range types {
			switch {
			case v.Type != want:
			case a.output == formatJSON:
				return a.printJSON(v)
			default:
				return print(v)
			}
		}
		return fmt.Errorf("get %s: %w", display.Printable(address), client.WrongType(v.Type, types[0]))
	})
}

const usageAfter = "consistency token from --show-token; first wait until the node has the writes that it covers (exit code 5 if it cannot catch up)"

func afterFlag(cmd *cobra.Command, after *string) *cobra.Command {
	cmd.Flags().StringVar(after, "after", "", usageAfter)
	return cmd
}

// consistencyTokenFlags adds --show-token to cmd, and --after unless cmd already has a
// flag of that name.
func (a *app) consistencyTokenFlags(cmd *cobra.Command) *cobra.Command {
	if cmd.Flags().Lookup("after") == nil {
		afterFlag(cmd, &a.after)
	}
	cmd.Flags().BoolVar(&a.showToken, "show-token", false, "print a consistency token on stderr; a later command can use it to see all writes that this node has seen")
	return cmd
}

// wantedToken returns where to store the consistency token (a marker of the writes seen so
// far) from the node's reply, or nil if no token is needed. The token is needed with
// --show-token. It is also needed with --after, because the token printed for a write must
// then cover both the new write and the writes of the --after token.
func (a *app) wantedToken() *client.Token {
	if !a.showToken && a.after == "" {
		return nil
	}
	return &a.token
}

// elementFlags holds the flags of the commands that list the elements of a set, map or
// log.
type elementFlags struct {
	after string
	limit int
	seen  string
}

func (l *elementFlags) flags(cmd *cobra.Command) *cobra.Command {
	cmd.Flags().IntVar(&l.limit, "limit", 0, "print at most this many elements; 0 prints all")
	cmd.Flags().StringVar(&l.after, "after", "", "print only the elements after this position, as shown by -o json")
	cmd.Flags().StringVar(&l.seen, "seen", "", usageAfter)
	return cmd
}

func (l *elementFlags) options(t client.Type) (*client.ElementsOptions, error) {
	if l.limit < 0 {
		return nil, usererr.Usagef("--limit %d: use a positive number, or 0 for no limit", l.limit)
	}
	after, err := client.ParsePosition(l.after)
	if err != nil {
		return nil, usererr.Usagef("--after %q is not a valid position; use a position printed by -o json", display.Printable(l.after))
	}
	return &client.ElementsOptions{Type: t, After: after, Limit: l.limit, Seen: client.Token(l.seen)}, nil
}

// elements prints the elements of a key, one per line. The function row formats an
// element for a table, and the function raw formats it for -o raw.
func (a *app) elements(ctx context.Context, address string, o *client.ElementsOptions, header []string, row func(client.Element) []string, raw func(client.Element) string) error {
	keyspace, key, err := keypath.Parse(address)
	if err != nil {
		return err
	}
	o.Token = a.wantedToken()
	return a.withKeyspace(ctx, keyspace, func(ctx context.Context, ks client.Keyspace) error {
		return a.buffered(func(w *bufio.Writer) error {
			return a.printElements(w, address, ks.Elements(ctx, key, o), header, row, raw)
		})
	})
}

func (a *app) printElements(w *bufio.Writer, address string, elements iter.Seq2[client.Element, error], header []string, row func(client.Element) []string, raw func(client.Element) string) error {
	var t *display.Table
	if a.output == formatTable {
		t = display.NewTable(w, header...)
	}
	for e, err := range elements {
		switch {
		case err != nil:
			err = fmt.Errorf("read %s: %w", display.Printable(address), err)
		case a.output == formatJSON:
			err = display.WriteJSON(w, e)
		case a.output == formatRaw:
			_, err = fmt.Fprintln(w, raw(e))
		default:
			t.Row(row(e)...)
		}
		if err != nil {
			return err
		}
	}
	if t != nil {
		return t.Flush()
	}
	return nil
}

func pathText(path []string) string { return strings.Join(path, " ") }
