package commands

import (
	"bufio"
	"context"
	"fmt"
	"iter"
	"slices"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/cli/notes"
	"github.com/meshkv/meshkv/internal/format/display"
)

func (a *app) setCommand() *cobra.Command {
	var (
		concern writeConcern
		expiry  expiryFlags
		list    elementFlags
	)
	change := func(verb client.Verb, done string) func(cmd *cobra.Command, args []string) error {
		return func(cmd *cobra.Command, args []string) error {
			if err := expiry.check(); err != nil {
				return err
			}
			return a.change(cmd.Context(), args[0], done, &concern, func(key string) ([]client.Change, error) {
				var changes []client.Change
				for _, e := range args[1:] {
					changes = append(changes, client.Change{Verb: verb, Key: key, Path: []string{e}, TTL: expiry.ttl, Ephemeral: expiry.ephemeral})
				}
				return changes, nil
			})
		}
	}
	add := expiry.flags(concern.flags(&cobra.Command{
		Use:     "add KS/KEY ELEMENT...",
		Short:   "Add elements to a set atomically",
		Example: "  meshkv set add net/gateways 10.0.0.1 10.0.0.2",
		Args:    atLeastArgs("KS/KEY", "ELEMENT"),
		RunE:    change(client.VerbSetAdd, "added"),
	}), "elements")
	rm := concern.flags(&cobra.Command{
		Use:     "rm KS/KEY ELEMENT...",
		Short:   "Remove elements from a set atomically; missing elements are ignored",
		Example: "  meshkv set rm net/gateways 10.0.0.2",
		Args:    atLeastArgs("KS/KEY", "ELEMENT"),
		RunE:    change(client.VerbSetRemove, "removed"),
	})
	ls := list.flags(&cobra.Command{
		Use:     "ls KS/KEY",
		Short:   "List the elements of a set in byte order",
		Long:    "List the elements of a set in byte order. '-o raw' prints only the elements, '-o json' one object per line.",
		Example: "  meshkv set ls net/gateways",
		Args:    exactArgs("KS/KEY"),
		RunE: func(cmd *cobra.Command, args []string) error {
			o, err := list.options(client.TypeSet)
			if err != nil {
				return err
			}
			return a.elements(cmd.Context(), args[0], o, []string{"ELEMENT", "ORIGIN", "MODIFIED", "EXPIRES"}, func(e client.Element) []string {
				return []string{e.Path[0], e.Origin, display.Timestamp(e.Modified), display.Expiry(e.Ephemeral, e.Expires)}
			}, func(e client.Element) string { return e.Path[0] })
		},
	})
	return a.typeCommand("set", "Add, remove and list the elements of sets",
		"A set holds elements of 1 to 1,024 bytes. If an element is added and removed concurrently, the add wins. Eventual keyspaces only.", add, rm, ls)
}

func (a *app) mapCommand() *cobra.Command {
	var (
		concern writeConcern
		expiry  expiryFlags
		list    elementFlags
	)
	put := expiry.flags(concern.flags(&cobra.Command{
		Use:   "put KS/KEY FIELD... VALUE|-",
		Short: "Set a field of a map; '-' reads the value from stdin",
		Long:  "Set a field of a map. Several FIELD arguments form a path through nested maps, outermost first.",
		Example: "  meshkv map put hosts/host-1 vtep 10.0.0.1\n" +
			"  meshkv map put hosts/host-1 interfaces eth0 up",
		Args: atLeastArgs("KS/KEY", "FIELD", "VALUE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := expiry.check(); err != nil {
				return err
			}
			last := len(args) - 1
			err := a.change(cmd.Context(), args[0], "put", &concern, func(key string) ([]client.Change, error) {
				value, err := a.valueOf(args[last])
				return []client.Change{{
					Verb: client.VerbMapPut, Key: key, Path: args[1:last], Value: value, TTL: expiry.ttl, Ephemeral: expiry.ephemeral,
				}}, err
			})
			if err == nil {
				a.note(notes.FileName(args[last], append([]string{"map", "put"}, args[:last]...)...))
			}
			return err
		},
	}), "field")
	rm := concern.flags(&cobra.Command{
		Use:     "rm KS/KEY FIELD...",
		Short:   "Remove a field and its nested fields; a missing field is ignored",
		Long:    "Remove a field and its nested fields. Several FIELD arguments form the path of one field, outermost first.",
		Example: "  meshkv map rm hosts/host-1 interfaces eth0",
		Args:    atLeastArgs("KS/KEY", "FIELD"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.change(cmd.Context(), args[0], "removed", &concern, func(key string) ([]client.Change, error) {
				return []client.Change{{Verb: client.VerbMapRemove, Key: key, Path: args[1:]}}, nil
			})
		},
	})
	get := list.flags(&cobra.Command{
		Use:   "get KS/KEY [FIELD...]",
		Short: "Print a field's value, or all fields",
		Long: "Print the value of a field like 'meshkv get', or all fields of the map or of a nested map.\n" +
			"'-o raw' prints exactly the value's bytes, or paths and values; '-o json' prints one field per line.",
		Example: "  meshkv map get hosts/host-1\n  meshkv map get hosts/host-1 vtep",
		Args:    atLeastArgs("KS/KEY"),
		RunE: func(cmd *cobra.Command, args []string) error {
			o, err := list.options(client.TypeMap)
			if err != nil {
				return err
			}
			if len(args) > 1 {
				o.Under = args[1:]
			}
			return a.mapGet(cmd.Context(), args[0], o)
		},
	})
	return a.typeCommand("map", "Set and read the fields of maps, which can be nested",
		"The fields of a map change independently. If a field is put and removed concurrently, the put wins. Eventual keyspaces only.", put, rm, get)
}

// mapGet prints the value of the field at o.Under or, if that is a nested map, all its
// fields.
func (a *app) mapGet(ctx context.Context, address string, o *client.ElementsOptions) error {
	keyspace, key, err := keypath.Parse(address)
	if err != nil {
		return err
	}
	return a.withKeyspace(ctx, keyspace, func(ctx context.Context, ks client.Keyspace) error {
		elements := ks.Elements(ctx, key, o)
		if o.Under != nil {
			e, err := firstElement(elements)
			switch {
			case err != nil:
				return fmt.Errorf("get %s: %w", display.Printable(address), err)
			case slices.Equal(e.Path, o.Under) && a.output != formatJSON:
				return a.printEntry(client.Entry{Value: e.Value})
			}
		}
		return a.buffered(func(w *bufio.Writer) error {
			return a.printElements(w, address, elements, []string{"FIELD", "VALUE", "ORIGIN", "MODIFIED", "EXPIRES"}, func(e client.Element) []string {
				return []string{pathText(e.Path), display.Shorten(e.Value), e.Origin, display.Timestamp(e.Modified), display.Expiry(e.Ephemeral, e.Expires)}
			}, func(e client.Element) string {
				return display.Printable(pathText(e.Path)) + "\t" + display.Printable(string(e.Value))
			})
		})
	})
}

// firstElement returns the first of elements, or an ErrNotFound error if there are
// none.
func firstElement(elements iter.Seq2[client.Element, error]) (client.Element, error) {
	next, stop := iter.Pull2(elements)
	defer stop()
	e, err, ok := next()
	if !ok {
		return e, fmt.Errorf("%w: the map has no such field", client.ErrNotFound)
	}
	return e, err
}

func (a *app) logCommand() *cobra.Command {
	var (
		concern writeConcern
		list    elementFlags
	)
	add := concern.flags(&cobra.Command{
		Use:     "append KS/KEY VALUE|-...",
		Short:   "Append entries to a log atomically; '-' reads one from stdin",
		Example: "  meshkv log append events/deploys 'web 1.4.2'",
		Args:    atLeastArgs("KS/KEY", "VALUE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.change(cmd.Context(), args[0], "appended", &concern, func(key string) (changes []client.Change, err error) {
				for _, arg := range args[1:] {
					value, err := a.valueOf(arg)
					if err != nil {
						return nil, err
					}
					changes = append(changes, client.Change{Verb: client.VerbLogAppend, Key: key, Value: value})
				}
				return changes, nil
			})
		},
	})
	limit := concern.flags(&cobra.Command{
		Use:     "cap KS/KEY N",
		Short:   "Keep the newest N entries, at most 4,096",
		Example: "  meshkv log cap events/deploys 100",
		Args:    exactArgs("KS/KEY", "N"),
		RunE: func(cmd *cobra.Command, args []string) error {
			n, err := parseNumber("N", args[1])
			if err != nil {
				return err
			}
			return a.change(cmd.Context(), args[0], "capped", &concern, func(key string) ([]client.Change, error) {
				return []client.Change{{Verb: client.VerbLogCap, Key: key, N: n}}, nil
			})
		},
	})
	ls := list.flags(&cobra.Command{
		Use:     "ls KS/KEY",
		Short:   "List the entries of a log, oldest first",
		Long:    "List the entries of a log, oldest first. '-o raw' prints only the values, each followed by a newline; '-o json' one entry per line.",
		Example: "  meshkv log ls events/deploys",
		Args:    exactArgs("KS/KEY"),
		RunE: func(cmd *cobra.Command, args []string) error {
			o, err := list.options(client.TypeLog)
			if err != nil {
				return err
			}
			return a.elements(cmd.Context(), args[0], o, []string{"MODIFIED", "ORIGIN", "VALUE"}, func(e client.Element) []string {
				return []string{display.Timestamp(e.Modified), e.Origin, display.Shorten(e.Value)}
			}, func(e client.Element) string { return string(e.Value) })
		},
	})
	return a.typeCommand("log", "Append to and read logs that keep their newest entries",
		"A log keeps its newest entries, at most 4,096, in timestamp order. Eventual keyspaces only.", add, ls, limit)
}
