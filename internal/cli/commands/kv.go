package commands

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/advice"
	"github.com/meshkv/meshkv/internal/cli/flagvalue"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/cli/notes"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
)

// maxStdinValue limits the size of a value read from stdin. It is the largest value
// that any node can be configured to accept.
const maxStdinValue = 3 << 19

func (a *app) putCommand() *cobra.Command {
	var (
		o         client.PutOptions
		ifVersion string
		acks      string
		guard     string
	)
	cmd := &cobra.Command{
		Use:     "put KS/KEY VALUE|-",
		Short:   "Store a value; '-' reads it from stdin",
		Example: "  meshkv put nodes/host-1 '{\"vtep\":\"10.0.0.1\"}'\n  meshkv put config/blob - < file\n  meshkv put leases/a x --ttl 30s",
		Args:    exactArgs("KS/KEY", "VALUE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if o.TTL < 0 {
				return usererr.Usagef("--ttl %v: must not be negative", o.TTL)
			}
			if o.IfAbsent && ifVersion != "" {
				return usererr.Usagef("--if-absent and --if-version are mutually exclusive")
			}
			var err error
			if o.IfVersion, err = parseVersion(ifVersion); err != nil {
				return err
			}
			if o.Acks, err = parseAcks(acks); err != nil {
				return err
			}
			if guard != "" {
				if o.Guard, err = client.ParseLockToken(guard); err != nil {
					return usererr.Usagef("--guard %q: use TOKEN:LOCK, as in $MESHKV_FENCING_TOKEN:backup", display.Printable(guard))
				}
			}
			return a.put(cmd.Context(), args[0], args[1], &o)
		},
	}
	cmd.Flags().DurationVar(&o.TTL, "ttl", 0, "let the value expire after this long")
	cmd.Flags().BoolVar(&o.Ephemeral, "ephemeral", false, "remove the value when the node that accepted the write fails or leaves")
	cmd.Flags().BoolVar(&o.Durable, "durable", false, "wait until the change is on disk, on this node and on the members counted by --acks")
	acksFlag(cmd, &acks)
	cmd.Flags().BoolVar(&o.IfAbsent, "if-absent", false, "write only if the key does not exist; otherwise exit with code 4 (strong keyspaces only)")
	cmd.Flags().StringVar(&ifVersion, "if-version", "", "write only if the key has this version; otherwise exit with code 4 (strong keyspaces only)")
	cmd.Flags().StringVar(&guard, "guard", "", "write only if lock LOCK is still held with fencing token TOKEN, given as TOKEN:LOCK (strong keyspaces only)")
	return a.clientFlags(a.consistencyTokenFlags(cmd))
}

func (a *app) casCommand() *cobra.Command {
	var ifVersion string
	cmd := &cobra.Command{
		Use:   "cas KS/KEY VALUE|- --if-version V",
		Short: "Store a value if the key has the expected version",
		Long: "Store a value in a strong keyspace if the key still has the version that 'meshkv get -o json' printed. Otherwise, exit\n" +
			"with code 4 and change nothing.",
		Example: "  meshkv get jobs/owner -o json              # prints the version, say 7\n  meshkv cas jobs/owner host-2 --if-version 7",
		Args:    exactArgs("KS/KEY", "VALUE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if ifVersion == "" {
				return usererr.Usagef("--if-version is missing: pass the version that the key must have, or use 'meshkv put --if-absent' for a new key")
			}
			v, err := parseVersion(ifVersion)
			if err != nil {
				return err
			}
			return a.put(cmd.Context(), args[0], args[1], &client.PutOptions{IfVersion: v})
		},
	}
	cmd.Flags().StringVar(&ifVersion, "if-version", "", "the version that the key must have")
	return a.clientFlags(cmd)
}

// parseVersion parses --if-version. The empty string yields the zero Version, which
// means no condition.
func parseVersion(text string) (client.Version, error) {
	v, err := client.ParseVersion(text)
	if err != nil {
		return v, usererr.Usagef("--if-version %q is not a valid version", display.Printable(text))
	}
	if text != "" && v.IsZero() { // a zero version would silently disable the condition
		return v, usererr.Usagef("--if-version %s: a zero version never matches a key; use 'meshkv put --if-absent' for a new key", display.Printable(text))
	}
	return v, nil
}

// acksFlag adds the --acks flag to cmd.
func acksFlag(cmd *cobra.Command, acks *string) {
	cmd.Flags().StringVar(acks, "acks", "local", "how many members must receive the write: local, a number, quorum or all; exit code 5 if too few do (eventual keyspaces only)")
}

func parseAcks(text string) (client.AckPolicy, error) {
	p, err := client.ParseAcks(text)
	if err != nil {
		return 0, usererr.Usagef("--acks %q: use local, quorum, all, or a number from 1 to %d", display.Printable(text), client.MaxAcks)
	}
	return p, nil
}

// put stores value, or the contents of stdin if value is "-", at a KEYSPACE/KEY
// address.
func (a *app) put(ctx context.Context, address, value string, o *client.PutOptions) error {
	keyspace, key, err := keypath.Parse(address)
	if err != nil {
		return err
	}
	stored, err := a.valueOf(value)
	if err != nil {
		return err
	}
	return a.withNodeAndKeyspace(ctx, keyspace, func(ctx context.Context, c remote.Node, ks client.Keyspace) error {
		o.After, o.Token = client.Token(a.after), a.wantedToken()
		v, err := ks.Put(ctx, key, stored, o)
		if err != nil {
			return fmt.Errorf("put %s: %w", display.Printable(address), err)
		}
		a.note(notes.FileName(value, "put", address), notes.Written(ctx, c, keyspace, v))
		return a.printVersion("stored", v)
	})
}

// valueOf returns arg as bytes, or the contents of stdin if arg is "-".
func (a *app) valueOf(arg string) ([]byte, error) {
	if arg == "-" {
		return readValue(a.stdin)
	}
	return []byte(arg), nil
}

func readValue(r io.Reader) ([]byte, error) {
	value, err := io.ReadAll(io.LimitReader(r, maxStdinValue+1))
	if err != nil {
		return nil, fmt.Errorf("read the value from stdin: %w", err)
	}
	if len(value) > maxStdinValue {
		return nil, fmt.Errorf("value on stdin exceeds %d bytes: %w", maxStdinValue, client.ErrTooLarge)
	}
	return value, nil
}

func (a *app) printVersion(done string, v client.Version) error {
	switch a.output {
	case formatJSON:
		return a.printJSON(struct {
			Version string       `json:"version"`
			Token   client.Token `json:"token"`
		}{v.String(), a.tokenOf(v)})
	case formatRaw:
		_, err := fmt.Fprintln(a.stdout, v)
		return err
	}
	if v.IsZero() {
		_, err := fmt.Fprintln(a.stdout, "there was nothing to change")
		return err
	}
	_, err := fmt.Fprintf(a.stdout, "%s, version %s\n", done, v)
	return err
}

// tokenOf returns the consistency token for the write with version v. A later read that
// passes the token is guaranteed to see the write. If the node returned no token, tokenOf
// derives one from v.
func (a *app) tokenOf(v client.Version) client.Token {
	if a.token != "" {
		return a.token
	}
	return v.Token()
}

func (a *app) getCommand() *cobra.Command {
	var (
		o     client.GetOptions
		level string
		at    momentFlag
	)
	cmd := &cobra.Command{
		Use:   "get KS/KEY",
		Short: "Print a value",
		Long: "Print a value followed by a newline. '-o raw' prints exactly the value's bytes, '-o json' the whole entry.\n" +
			"On a terminal, control characters are escaped.",
		Example: "  meshkv get config/greeting\n  meshkv get config/greeting --siblings\n  meshkv get config/blob -o raw > file",
		Args:    exactArgs("KS/KEY"),
		RunE: func(cmd *cobra.Command, args []string) error {
			keyspace, key, err := keypath.Parse(args[0])
			if err != nil {
				return err
			}
			if o.Local, o.Linearizable, err = parseConsistency(level); err != nil {
				return err
			}
			o.After = client.Token(a.after)
			o.Token = a.wantedToken()
			if at.Moment != nil && (o.Siblings || o.Revision != 0) {
				return usererr.Usagef("--at does not work with --siblings or --revision")
			} else if at.Moment != nil {
				return a.getAt(cmd.Context(), keyspace, key, at)
			}
			return a.withKeyspace(cmd.Context(), keyspace, func(ctx context.Context, ks client.Keyspace) error {
				e, err := ks.Get(ctx, key, &o)
				if errors.Is(err, client.ErrWrongType) {
					if v, viewErr := ks.View(ctx, key, nil); viewErr == nil && v.Type != client.TypeRegister {
						err = usererr.Advised(&usererr.Error{Text: client.ErrWrongType.Error() + ": " + advice.Read(args[0], v), Cause: err})
					}
				}
				if err != nil {
					return fmt.Errorf("get %s: %w", display.Printable(args[0]), err)
				}
				return a.printEntry(e)
			})
		},
	}
	cmd.Flags().Var(&at, "at", "read the value as it was at this time: "+momentUsage)
	disableEnv(cmd, "at")
	cmd.Flags().BoolVar(&o.Siblings, "siblings", false, "also print the values of concurrent writes that lost to the current value")
	cmd.Flags().StringVar(&level, "consistency", "", "read consistency: local or linearizable (default: linearizable in strong keyspaces, local in eventual ones)")
	cmd.Flags().Uint64Var(&o.Revision, "revision", 0, "read as of this revision (strong keyspaces only)")
	return a.clientFlags(a.consistencyTokenFlags(cmd))
}

func (a *app) printEntry(e client.Entry) error {
	switch a.output {
	case formatJSON:
		return a.printJSON(e)
	case formatRaw:
		_, err := a.stdout.Write(e.Value)
		return err
	}
	if len(e.Siblings) > 0 {
		t := display.NewTable(a.stdout, "VALUE", "VERSION", "ORIGIN", "MODIFIED")
		t.Row(display.Shorten(e.Value), e.Version.String(), e.Origin, display.Timestamp(e.Modified))
		for _, s := range e.Siblings {
			t.Row(display.Shorten(s.Value), s.Version.String(), s.Origin, display.Timestamp(s.Modified))
		}
		return t.Flush()
	}
	text := string(e.Value)
	if isTerminal(a.stdout) { // escape control characters, so that a stored value cannot control the terminal
		lines := strings.Split(text, "\n")
		for i := range lines {
			lines[i] = display.Printable(lines[i])
		}
		text = strings.Join(lines, "\n")
	}
	_, err := fmt.Fprintln(a.stdout, text)
	return err
}

// parseConsistency parses --consistency. The empty string selects the default of the
// keyspace's mode.
func parseConsistency(level string) (local, linearizable bool, err error) {
	switch level {
	case "":
	case "local":
		local = true
	case "linearizable":
		linearizable = true
	default:
		err = usererr.Usagef("--consistency %q: the levels are local and linearizable", display.Printable(level))
	}
	return local, linearizable, err
}

func (a *app) delCommand() *cobra.Command {
	var (
		o                   client.DeleteOptions
		prefix, dryRun, yes bool
		override            bool
		ifVersion           string
		acks                string
	)
	cmd := &cobra.Command{
		Use:   "del KS/KEY",
		Short: "Delete a key, or all keys under a prefix",
		Long: "Delete a key. It is not an error if the key does not exist. In an eventual keyspace, a concurrent write that\n" +
			"the target node has not seen yet survives the deletion.\n\n" +
			"With --prefix, delete every key that starts with KEY: hosts/net1 also matches net10, and hosts/net1/ does not.\n" +
			"This is atomic in a strong keyspace. An eventual keyspace is deleted in batches, and the command can be\n" +
			"repeated if it fails. Without --timeout, it continues as long as the node answers. An empty prefix deletes\n" +
			"all keys, and requires confirmation or --yes.",
		Example: "  meshkv del config/greeting\n  meshkv del --prefix hosts/rack-1/ --dry-run\n  meshkv del --prefix hosts/rack-1/",
		Args:    exactArgs("KS/KEY"),
		RunE: func(cmd *cobra.Command, args []string) error {
			switch {
			case prefix && (ifVersion != "" || acks != "local" || o.Durable || a.after != "" || a.showToken):
				return usererr.Usagef("--prefix cannot be combined with --if-version, --acks, --durable, --after or --show-token; to wait for replication, use 'meshkv wait --synced KEYSPACE'")
			case override && (prefix || ifVersion != ""):
				return usererr.Usagef("--override cannot be combined with --prefix or --if-version")
			case prefix:
				return a.deletePrefix(cmd.Context(), args[0], dryRun, yes, cmd.Flags().Changed("timeout"))
			case dryRun:
				return usererr.Usagef("--dry-run requires --prefix")
			}
			keyspace, key, err := keypath.Parse(args[0])
			if err != nil {
				return err
			}
			if o.IfVersion, err = parseVersion(ifVersion); err != nil {
				return err
			}
			if o.Acks, err = parseAcks(acks); err != nil {
				return err
			}
			return a.withNodeAndKeyspace(cmd.Context(), keyspace, func(ctx context.Context, c remote.Node, ks client.Keyspace) error {
				o.After, o.Token = client.Token(a.after), a.wantedToken()
				d, err := deleteKey(ctx, ks, key, &o, override)
				if err != nil {
					return fmt.Errorf("del %s: %w", display.Printable(args[0]), err)
				}
				if !d.Deleted {
					a.note(notes.NoKey(ctx, c, keyspace, key))
				}
				return a.printDeletion(d)
			})
		},
	}
	cmd.Flags().BoolVar(&prefix, "prefix", false, "delete all keys that start with KEY")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "with --prefix, only count the keys")
	cmd.Flags().BoolVar(&yes, "yes", false, "with an empty prefix, "+yesUsage)
	cmd.Flags().BoolVar(&override, "override", false, "delete the key even if its eventual keyspace is frozen; requires admin permission")
	disableEnv(cmd, "prefix", "yes", "override") // an inherited MESHKV_* variable must not turn a single delete into a prefix delete
	cmd.Flags().BoolVar(&o.Durable, "durable", false, "wait until the change is on disk, on this node and on the members counted by --acks")
	acksFlag(cmd, &acks)
	cmd.Flags().StringVar(&ifVersion, "if-version", "", "delete only if the key has this version; otherwise exit with code 4 (strong keyspaces only)")
	return a.clientFlags(a.consistencyTokenFlags(cmd))
}

// deleteKey deletes a key. Only an update can override a freeze.
func deleteKey(ctx context.Context, ks client.Keyspace, key string, o *client.DeleteOptions, override bool) (client.Deletion, error) {
	if !override {
		return ks.Delete(ctx, key, o)
	}
	if _, err := ks.Info(ctx); errors.Is(err, client.ErrNotFound) { // an update would create the keyspace
		return client.Deletion{}, nil
	}
	options := &client.UpdateOptions{Override: true, Durable: o.Durable, Acks: o.Acks, After: o.After, Token: o.Token}
	v, err := ks.Update(ctx, []client.Change{{Verb: client.VerbDelete, Key: key}}, options)
	return client.Deletion{Deleted: !v.IsZero(), Version: v}, err
}

func (a *app) printDeletion(d client.Deletion) error {
	switch {
	case a.output == formatJSON:
		return a.printJSON(struct {
			Deleted bool         `json:"deleted"`
			Version string       `json:"version,omitempty"`
			Token   client.Token `json:"token,omitempty"`
		}{d.Deleted, d.Version.String(), a.tokenOf(d.Version)})
	case a.output == formatRaw:
		_, err := fmt.Fprintln(a.stdout, d.Version)
		return err
	case !d.Deleted:
		_, err := fmt.Fprintln(a.stdout, "there was no such key")
		return err
	}
	return a.printVersion("deleted", d.Version)
}

func (a *app) lsCommand() *cobra.Command {
	var (
		o    client.ListOptions
		seen string
	)
	cmd := &cobra.Command{
		Use:     "ls KS[/PREFIX]",
		Short:   "List the keys under a prefix",
		Long:    "List the keys under a prefix in byte order. '-o raw' prints only the keys, '-o json' one entry per line.",
		Example: "  meshkv ls config\n  meshkv ls hosts/rack-1/ --limit 10",
		Args:    exactArgs("KS[/PREFIX]"),
		RunE: func(cmd *cobra.Command, args []string) error {
			keyspace, prefix, err := keypath.ParsePrefix(args[0])
			if err != nil {
				return err
			}
			if o.Limit < 0 {
				return usererr.Usagef("--limit %d: use a positive number, or 0 for no limit", o.Limit)
			}
			o.KeysOnly = a.output == formatRaw
			o.Seen = client.Token(seen)
			o.Token = a.wantedToken()
			return a.withNodeAndKeyspace(cmd.Context(), keyspace, func(ctx context.Context, c remote.Node, ks client.Keyspace) error {
				var listed, unknown int
				err := a.buffered(func(w *bufio.Writer) (err error) {
					listed, unknown, err = printList(ctx, w, a.output, ks, prefix, &o)
					return err
				})
				switch {
				case err != nil:
				case listed == 0 && o.Conflicts:
					a.note(notes.Lookup(ctx, c, keyspace).Absent())
				case listed == 0 && o.After == "" && a.output == formatTable:
					a.note(notes.NoPrefix(ctx, c, keyspace, prefix))
				case unknown > 0 && !o.KeysOnly:
					a.note("could not read the value of " + display.Plural(unknown, "flag") + "; a larger --timeout allows more time")
				}
				return err
			})
		},
	}
	cmd.Flags().IntVar(&o.Limit, "limit", 0, "list at most this many keys; 0 lists all")
	cmd.Flags().StringVar(&o.After, "after", "", "list only keys after this one")
	cmd.Flags().BoolVar(&o.Conflicts, "conflicts", false, "list only the keys that were written concurrently, with the values that won and lost")
	disableEnv(cmd, "conflicts")
	cmd.Flags().StringVar(&seen, "seen", "", usageAfter)
	cmd.Flags().BoolVar(&o.Local, "local", false, "list the target node's own replica, which may be stale in strong keyspaces")
	cmd.Flags().Uint64Var(&o.Revision, "revision", 0, "list as of this revision (strong keyspaces only)")
	return a.clientFlags(a.consistencyTokenFlags(cmd))
}

// printList writes the entries under prefix in the given output format. It counts them, and the
// flags among them whose values are unknown.
func printList(ctx context.Context, w io.Writer, format string, ks client.Keyspace, prefix string, o *client.ListOptions) (listed, unknown int, err error) {
	keys, writeTable := ks.List(ctx, prefix, o), display.WriteEntries
	if o.Conflicts {
		keys, writeTable = remote.ListConflicts(ctx, ks, prefix, *o), display.WriteConflicts
	}
	entries := func(yield func(flagvalue.Entry, error) bool) {
		for e, err := range flagvalue.List(ctx, ks, keys, o.KeysOnly) {
			if listed++; e.Unknown() {
				unknown++
			}
			if !yield(e, err) {
				return
			}
		}
	}
	if format == formatTable {
		err = writeTable(w, func(yield func(client.Entry, error) bool) {
			entries(func(e flagvalue.Entry, err error) bool { return yield(e.Row(), err) })
		})
		return listed, unknown, err
	}
	for e, err := range entries {
		switch {
		case err != nil:
			err = fmt.Errorf("ls: %w", err)
		case format == formatJSON:
			err = display.WriteJSON(w, e)
		default:
			_, err = fmt.Fprintln(w, e.Key)
		}
		if err != nil {
			return 0, 0, err
		}
	}
	return listed, unknown, nil
}
