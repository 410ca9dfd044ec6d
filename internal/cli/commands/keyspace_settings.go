package commands

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/textfile"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/cli/notes"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/endpoint/consul"
	"github.com/meshkv/meshkv/internal/format/display"
)

// keyspaceSettingsCommands returns the subcommands that change the settings of an
// eventual keyspace: set, freeze and thaw.
func (a *app) keyspaceSettingsCommands() []*cobra.Command {
	freeze := func(use, short, long string, frozen bool) *cobra.Command {
		return &cobra.Command{
			Use: use + " KS", Short: short, Long: long, Args: exactArgs("KS"),
			Example: "  meshkv keyspace " + use + " config",
			RunE: func(cmd *cobra.Command, args []string) error {
				return a.changeSettings(cmd.Context(), args[0], client.SettingsChange{Frozen: &frozen})
			},
		}
	}
	all := []*cobra.Command{
		a.keyspaceSetCommand(),
		freeze("freeze", "Reject puts and deletes in an eventual keyspace",
			"Reject puts and deletes in an eventual keyspace: immediately on the target node, and on each other node once the setting\n"+
				"reaches it, which a partition can delay. Writes in flight still arrive, and values still\n"+
				"expire. Reads, watches and replication continue.", true),
		freeze("thaw", "Accept writes to a frozen keyspace again",
			"Accept writes to a frozen keyspace again. A freeze that has not reached the target node yet stays in effect.", false),
	}
	for _, cmd := range all {
		a.clientFlags(cmd)
	}
	return all
}

func (a *app) keyspaceSetCommand() *cobra.Command {
	var maxValue, maxBytes, maxKeys, rate, settleAfter, schema, order, history, consulPrefix, consulKeyspace string
	cmd := &cobra.Command{
		Use:   "set KS [--max-value SIZE] [--max-keys N] [--max-bytes SIZE] [--rate N] [--settle-after D] [--schema FILE] [--order causal] [--history D] [--consul-prefix PREFIX]",
		Short: "Set a keyspace's limits, ordering, history or Consul prefix",
		Long: "Set the limits of an eventual keyspace. Each node checks the writes of its own clients. Replicated writes are\n" +
			"never rejected, but are counted if they violate a limit ('meshkv keyspace info'). 'none' removes a limit, and\n" +
			"settings that you do not pass stay unchanged.\n\n" +
			"With --order causal, a write becomes visible only after all writes to the keyspace that its writer had seen.\n\n" +
			"Replaced and deleted values, including secrets, stay on disk for the duration of --history. '--history 0' erases them.\n" +
			"That is also the only setting of a strong keyspace, whose default is the servers' --strong-history.\n\n" +
			"With --consul-prefix app/, every agent serves the Consul key app/X from the key X of KS, which needs no servers. The\n" +
			"command moves the existing keys, and '--consul-prefix none' moves them back. A move needs a quorum. If it is\n" +
			"interrupted, the keys may be read-only until you repeat the command.",
		Example: "  meshkv keyspace set nodes --max-value 4KiB --max-keys 10000 --rate 500 --schema node.json\n  meshkv keyspace set nodes --schema none\n" +
			"  meshkv keyspace set config --consul-prefix app/",
		Args: exactArgs("KS"),
		RunE: func(cmd *cobra.Command, args []string) error {
			var change client.SettingsChange
			for _, each := range []struct {
				flag, text string
				size       bool
				to         **int64
			}{
				{"max-value", maxValue, true, &change.MaxValue}, {"max-bytes", maxBytes, true, &change.MaxBytes},
				{"max-keys", maxKeys, false, &change.MaxKeys}, {"rate", rate, false, &change.Rate},
			} {
				if !cmd.Flags().Changed(each.flag) {
					continue
				}
				n, err := parseLimit(each.text, each.size)
				if err != nil {
					return usererr.Usagef("--%s %q: %w", each.flag, display.Printable(each.text), err)
				}
				*each.to = &n
			}
			if cmd.Flags().Changed("settle-after") {
				ms, err := parseSettle(settleAfter)
				if err != nil {
					return err
				}
				change.SettleAfterMs = &ms
			}
			if cmd.Flags().Changed("schema") {
				text, err := a.readSchema(schema)
				if err != nil {
					return err
				}
				change.Schema = &text
			}
			if cmd.Flags().Changed("order") {
				o, err := parseOrder(order)
				if err != nil {
					return err
				}
				change.Order = &o
			}
			if cmd.Flags().Changed("history") {
				if change.History = &history; history == "" || (client.SettingsChange{History: &history}).Check() != nil {
					return usererr.Usagef("--history %q: use a duration of at least 1s, such as 48h, or 0 to erase the history and keep none", display.Printable(history))
				}
			}
			switch moves := cmd.Flags().Changed("consul-prefix"); {
			case moves && !change.Empty():
				return usererr.Usagef("--consul-prefix cannot be combined with other settings; use two commands")
			case moves:
				return a.moveConsulPrefix(cmd.Context(), args[0], consulKeyspace, consulPrefix)
			case change.Empty():
				return usererr.Usagef("nothing to set: pass at least one setting ('%s --help' lists them, and 'meshkv keyspace info' shows the current values)", cmd.CommandPath())
			}
			return a.changeSettings(cmd.Context(), args[0], change)
		},
	}
	cmd.Flags().StringVar(&maxValue, "max-value", "", "maximum size of a value, such as 4KiB")
	cmd.Flags().StringVar(&maxKeys, "max-keys", "", "maximum number of keys; deletes and overwrites still work at the limit")
	cmd.Flags().StringVar(&maxBytes, "max-bytes", "", "maximum total size of keys and values, such as 64MiB")
	cmd.Flags().StringVar(&rate, "rate", "", "maximum puts per second on each node")
	cmd.Flags().StringVar(&settleAfter, "settle-after", "", "delete values that lost to a concurrent write after this long, such as 1m, even if no client has read them")
	cmd.Flags().StringVar(&schema, "schema", "", "a file with a JSON Schema that values must conform to; '-' reads stdin")
	cmd.Flags().StringVar(&order, "order", "", orderUsage)
	cmd.Flags().StringVar(&history, "history", "", "keep replaced and deleted values for this long (24h at first); 0 erases them and keeps none")
	cmd.Flags().StringVar(&consulPrefix, "consul-prefix", "", "serve the Consul keys with this prefix, such as app/, and move them here; 'none' moves them back")
	cmd.Flags().StringVar(&consulKeyspace, "consul-keyspace", consul.DefaultKeyspace, "with --consul-prefix, the strong keyspace that the agents use for Consul's keys")
	disableEnv(cmd, "history")
	disableEnv(cmd, "consul-prefix")
	return cmd
}

const (
	noLimit    = "none"
	orderUsage = "'causal' makes a write visible only after all writes that its writer had seen; 'none' makes writes visible as they arrive"
)

// parseOrder parses --order. "none" yields the empty Order.
func parseOrder(text string) (client.Order, error) {
	switch text {
	case noLimit:
		return "", nil
	case string(client.OrderCausal):
		return client.OrderCausal, nil
	}
	return "", usererr.Usagef("--order %q: use 'causal' or 'none'", display.Printable(text))
}

// parseLimit parses a positive number, with an optional unit if isSize is set. "none"
// yields 0.
func parseLimit(text string, isSize bool) (int64, error) {
	if text == noLimit {
		return 0, nil
	}
	if isSize {
		n, err := display.ParseSize(text)
		if err == nil && (n == 0 || n > 1<<62) {
			err = errors.New("use a number of bytes, optionally with KiB, MiB, GiB or TiB, or 'none' for no limit")
		}
		return int64(n), err
	}
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil || n <= 0 {
		return 0, errors.New("use a positive number, or 'none' for no limit")
	}
	return n, nil
}

// parseSettle parses --settle-after into milliseconds. "none" yields 0.
func parseSettle(text string) (ms int64, err error) {
	if text == noLimit {
		return 0, nil
	}
	d, err := time.ParseDuration(text)
	if err != nil || d < time.Millisecond {
		return 0, usererr.Usagef("--settle-after %q: use a duration of at least 1ms, such as 30s, or 'none' to keep concurrent values until the key is overwritten", display.Printable(text))
	}
	return d.Milliseconds(), nil
}

// readSchema reads the named file, or stdin for "-". "none" yields the empty schema.
func (a *app) readSchema(name string) (string, error) {
	var r io.Reader = a.stdin
	switch name {
	case noLimit:
		return "", nil
	case "":
		return "", usererr.Usagef("--schema requires a file, '-' for stdin, or 'none'")
	case "-":
	default:
		f, err := os.Open(name)
		if err != nil {
			return "", usererr.Usagef("--schema: %w", err)
		}
		defer f.Close()
		r = f
	}
	text, err := textfile.Read(r, client.MaxSchema)
	switch {
	case err != nil:
		return "", fmt.Errorf("read the schema: %w", err)
	case len(text) == 0:
		return "", usererr.Usagef("--schema: the file is empty; use 'none' to remove the schema")
	case len(text) > client.MaxSchema:
		return "", fmt.Errorf("the schema exceeds %d bytes: %w", client.MaxSchema, client.ErrTooLarge)
	}
	return string(text), nil
}

func (a *app) changeSettings(ctx context.Context, name string, change client.SettingsChange) error {
	if err := keypath.CheckKeyspace(name); err != nil {
		return err
	}
	return a.withNode(ctx, func(ctx context.Context, c remote.Node) error {
		before := notes.Lookup(ctx, c, name)
		s, err := c.ChangeSettings(ctx, name, change)
		if err != nil {
			return fmt.Errorf("keyspace %s: %w", name, err)
		}
		a.note(before.Changed(change, s))
		if change.History != nil && s.HistoryRetention() == 0 && !before.Missing {
			a.note(notes.Unerased(ctx, c, name)...)
		}
		return a.printSettings(name, s, "")
	})
}

// printSettings prints the result of "keyspace set". consulPrefix is empty unless it was just set.
func (a *app) printSettings(name string, s client.KeyspaceSettings, consulPrefix string) error {
	switch a.output {
	case formatJSON:
		return a.printJSON(struct {
			Name         string                  `json:"name"`
			Settings     client.KeyspaceSettings `json:"settings"`
			ConsulPrefix string                  `json:"consul_prefix,omitempty"`
		}{name, s, consulPrefix})
	case formatRaw:
		_, err := fmt.Fprintln(a.stdout, name)
		return err
	}
	t := display.NewTable(a.stdout)
	t.Row("name", name)
	addConsulPrefixRow(t, consulPrefix)
	addSettingRows(t, s)
	return t.Flush()
}

// addSettingRows adds a row to t for each setting that differs from the default.
func addSettingRows(t *display.Table, s client.KeyspaceSettings) {
	if s.Frozen {
		t.Row("frozen", "yes: puts and deletes are rejected")
	}
	for _, each := range []struct {
		name, unit string
		n          int64
	}{{"max value", " bytes", s.MaxValue}, {"max keys", "", s.MaxKeys}, {"max bytes", " bytes", s.MaxBytes}, {"rate", " puts/s at each node", s.Rate}} {
		if each.n > 0 {
			t.Row(each.name, display.Int(each.n)+each.unit)
		}
	}
	if s.HistoryRetention() == 0 {
		t.Row("history", "off")
	} else if s.History != "" {
		t.Row("history", display.Printable(s.History))
	}
	if s.SettleAfterMs > 0 {
		t.Row("settle after", (time.Duration(s.SettleAfterMs)*time.Millisecond).String()+": concurrent values that are not visible are removed")
	}
	if s.Order != "" {
		t.Row("order", string(s.Order))
	}
	if s.Schema != "" {
		t.Row("schema", display.Int(len(s.Schema))+" bytes; -o json shows it")
	}
}
