package commands

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/term"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/logqueue"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/advice"
	"github.com/meshkv/meshkv/internal/cli/agent"
	"github.com/meshkv/meshkv/internal/cli/packaged"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
)

// defaultAPIAddr is the default for --addr.
const defaultAPIAddr = "http://127.0.0.1:7951"

// An app is one invocation of the CLI. It holds the standard streams, the environment
// and the flags that commands share.
type app struct {
	stdin          io.Reader
	stdout, stderr io.Writer
	env            func(string) (string, bool)
	interactive    bool // stdin is a terminal, so commands can ask for confirmation
	toTerminal     bool // stdout is a terminal

	output       string // -o
	addr         string // --addr
	useLocalNode bool   // no address was given, so commands use this machine's node
	dataDir      string // default data directory of this machine's node

	service packaged.Service // this machine's packaged service, which need not be installed

	accessToken string         // credential for a secured cluster; empty if there is none
	tokenFile   string         // --token-file
	caFile      string         // --ca-file
	rootCAs     *x509.CertPool // the contents of caFile; nil selects the system's CAs
	timeout     time.Duration  // --timeout

	after     string       // --after: a consistency token
	showToken bool         // --show-token
	token     client.Token // consistency token (a marker of the writes seen so far) from the node's reply, if any

	killAfter time.Duration // delay between SIGTERM and SIGKILL for a supervised child; 0 selects the default

	signals   *signalRouter
	envErrors []error // invalid MESHKV_* variables
	sys       System
	dial      remote.DialFunc // nil except in tests
}

func newApp(stdin io.Reader, stdout, stderr io.Writer, env func(string) (string, bool)) *app {
	return &app{
		stdin: stdin, stdout: stdout, stderr: stderr, env: env, interactive: isTerminal(stdin), toTerminal: isTerminal(stdout),
		signals: &signalRouter{}, sys: osSystem{},
	}
}

// run executes one command line and returns the exit code. It reports an error as
// exactly one line on stderr.
func (a *app) run(ctx context.Context, args []string) int {
	defer a.flushStderr()
	root := a.rootCommand()
	root.SetArgs(args)
	ignoreClientFlags(root, args)
	root.SetIn(a.stdin)
	root.SetOut(a.stdout)
	root.SetErr(a.stderr)
	cmd, err := root.ExecuteContextC(ctx)
	if a.showToken && a.token != "" {
		fmt.Fprintln(a.stderr, a.token)
	}
	if err == nil {
		return codeOK
	}
	in := advice.Invocation{
		Command: strings.TrimPrefix(cmd.CommandPath(), "meshkv "), CanSudo: a.sys.CanSudo(),
		Anonymous: a.useLocalNode && !strings.HasPrefix(a.addr, remote.UnixScheme),
	}
	if line := errorLine(ctx, err, in); line != "" {
		fmt.Fprintln(a.stderr, "meshkv: "+line)
	}
	return exitCode(ctx, err)
}

func (a *app) rootCommand() *cobra.Command {
	var version bool
	root := &cobra.Command{
		Use:   "meshkv",
		Short: "A replicated key-value store in which every node serves reads and writes",
		Long: "meshkv is a replicated key-value store for cluster metadata. In eventual keyspaces (CRDTs over gossip), every\n" +
			"node serves reads and writes, even during a partition. Strong keyspaces (Raft) add locks and transactions.\n\n" +
			"A key is addressed as KS/KEY, where KS is its keyspace. Commands talk to one node, the target node: the one\n" +
			"on this machine, unless --addr selects another.",
		Example: "  meshkv demo                     # try a five-node cluster in one process\n" +
			"  meshkv dev                      # or run one in-memory node, and in another terminal:\n" +
			"  meshkv put config/greeting hello\n" +
			"  meshkv get config/greeting",
		SilenceErrors: true,
		SilenceUsage:  true,

		SuggestionsMinimumDistance: 2,
		Args:                       cobra.ArbitraryArgs,
		PersistentPreRunE: func(cmd *cobra.Command, _ []string) error {
			a.envErrors = applyEnv(cmd.Flags(), a.env)
			if check := cmd.Flags().Lookup("check"); check == nil || !check.Changed { // with "agent --check", continue, so that the check can list all errors together
				if err := cmp.Or(a.envErrors...); err != nil {
					return err
				}
			}
			if cmd.Flags().Lookup("timeout") != nil {
				a.timeout, _ = cmd.Flags().GetDuration("timeout")
			}
			if talksToNode(cmd) {
				if err := a.resolveAddr(cmd.Flags().Changed("addr")); err != nil {
					return err
				}
			}
			return checkFormat(a.output)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			switch {
			case len(args) > 0:
				return unknownCommand(cmd, args)
			case version:
				return a.printBuildInfo()
			}
			return cmd.Help()
		},
	}
	root.Flags().BoolVar(&version, "version", false, "print the version")
	root.CompletionOptions.DisableDefaultCmd = true
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		if args := cmd.Flags().Args(); cmd.HasSubCommands() && !talksToNode(cmd) && len(args) > 0 {
			return unknownCommand(cmd, args) // for "meshkv serve --name a", report the unknown command, not the unknown flag
		}
		if misplaced := cmd.ValidateArgs(cmd.Flags().Args()); errors.As(misplaced, new(missingDashError)) {
			return misplaced // in "meshkv lock KS/NAME ls -l", the flag belongs to ls
		}
		var wrong *pflag.InvalidValueError
		if errors.As(err, &wrong) && wrong.GetFlag().Value.Type() == "duration" {
			return usererr.Usagef("--%s %q is not a duration: %s", wrong.GetFlag().Name, display.Printable(wrong.GetValue()), advice.Duration(wrong.GetValue()))
		}
		if wrong != nil && strings.Contains(wrong.GetFlag().Value.Type(), "int") {
			return usererr.Usagef("--%s %q is not an integer, or is out of range", wrong.GetFlag().Name, display.Printable(wrong.GetValue()))
		}
		text := err.Error()
		if unknown := (*pflag.NotExistError)(nil); errors.As(err, &unknown) {
			typed, _, _ := strings.Cut(unknown.GetSpecifiedShortnames(), "=")
			if typed != unknown.GetSpecifiedShortnames() { // omit the value, which is a secret in Consul's -token=SECRET
				text = "unknown flag: -" + typed
			}
			if cmd.CommandPath() == "meshkv files sync" && (isOneWord(cmd, "check") || isOneWord(cmd, "reload")) {
				text += " (if the command of --check or --reload has arguments, put it in quotes)"
			}
		}
		return usererr.Usagef("%s; %s'%s --help' lists the flags", text, flagHint(cmd, err), cmd.CommandPath())
	})
	root.PersistentFlags().StringVarP(&a.output, "output", "o", formatTable, "output format: table, json or raw")
	a.addCommands(root)
	return root
}

// clientFlags adds the flags of a command that talks to a running node.
func (a *app) clientFlags(cmd *cobra.Command) *cobra.Command {
	cmd.Flags().StringVar(&a.addr, "addr", defaultAPIAddr, "API address of the node to talk to, or a comma-separated list to try in order. If unset, the node on this machine is used, through its Unix socket if it is secured")
	cmd.Flags().StringVar(&a.tokenFile, "token-file", "", "file with an access token, for secured clusters (or set MESHKV_ACCESS_TOKEN to the token itself)")
	cmd.Flags().StringVar(&a.caFile, "ca-file", "", "file with the cluster's CA certificate; used only with an access token from 'meshkv token --secret-file'")
	cmd.Flags().Duration("timeout", 10*time.Second, "give up after this long; 0 never gives up")
	return cmd
}

// clientFlagsWithTimeout is like clientFlags, but sets another default and help text
// for --timeout.
func (a *app) clientFlagsWithTimeout(cmd *cobra.Command, timeout time.Duration, usage string) *cobra.Command {
	a.clientFlags(cmd)
	f := cmd.Flags().Lookup("timeout")
	f.Usage, f.DefValue = usage, timeout.String()
	_ = f.Value.Set(f.DefValue) // cannot fail: DefValue is a formatted duration
	return cmd
}

// envName returns the name of the environment variable for a flag.
func envName(flag string) string {
	return "MESHKV_" + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// noEnvAnnotation is the pflag annotation that marks flags without an environment
// variable.
const noEnvAnnotation = "typed"

// disableEnv makes flags of cmd ignore their MESHKV_* variables, for example because
// the variable of that name configures the agent.
func disableEnv(cmd *cobra.Command, flags ...string) {
	for _, name := range flags {
		_ = cmd.Flags().SetAnnotation(name, noEnvAnnotation, nil) // fails only if the flag does not exist
	}
}

// applyEnv sets each flag that is absent from the command line from its environment
// variable, and returns an error for each invalid value. An empty variable counts as
// unset. --help and --version have no variables.
func applyEnv(flags *pflag.FlagSet, env func(string) (string, bool)) (errs []error) {
	flags.VisitAll(func(f *pflag.Flag) {
		if _, noEnv := f.Annotations[noEnvAnnotation]; noEnv || f.Changed || f.Name == "help" || f.Name == "version" {
			return
		}
		if v, ok := env(envName(f.Name)); ok && v != "" {
			// Accept MESHKV_JOIN=TOKEN@HOST even if TOKEN was copied from a file
			// together with its trailing newline.
			v = strings.ReplaceAll(v, "\n@", "@")
			if err := flags.Set(f.Name, v); err != nil {
				usage := f.Usage
				switch f.Value.Type() {
				case "duration":
					usage = advice.Duration(v)
				case "bool":
					usage = "use true or false"
				}
				errs = append(errs, usererr.Usagef("%s: %q is not a valid value for --%s (%s)", envName(f.Name), v, f.Name, usage))
			}
		}
	})
	return errs
}

// isOneWord reports whether the value of a flag is a single word, as it is if the shell has split a command that lacks quotes.
func isOneWord(cmd *cobra.Command, flag string) bool {
	return len(strings.Fields(cmd.Flag(flag).Value.String())) == 1
}

// flagHint suggests a flag of cmd in place of the one that err reports as unknown.
func flagHint(cmd *cobra.Command, err error) string {
	var unknown *pflag.NotExistError
	if !errors.As(err, &unknown) {
		return ""
	}
	typed, _, _ := strings.Cut(cmp.Or(unknown.GetSpecifiedShortnames(), unknown.GetSpecifiedName()), "=")
	if typed != "" && typed[0] >= '0' && typed[0] <= '9' {
		return "put -- before an argument that starts with a dash; "
	}
	if cmd.CommandPath() == "meshkv get" && slices.Contains([]string{"recurse", "recursive", "prefix", "keys"}, typed) {
		return "'meshkv ls KS/PREFIX' lists the keys under a prefix, with their values; "
	}
	if cmd.CommandPath() == "meshkv keyspace set" && typed == "quota" {
		return "only 'meshkv keyspace create' sets the quota of a strong keyspace, so export the keys and import them into a new one; "
	}
	if typed == formatJSON || typed == formatRaw {
		return "did you mean -o " + typed + "? "
	}
	if (typed == modeStrong || typed == "eventual") && cmd.Flags().Lookup("mode") != nil {
		return "did you mean --mode " + typed + "? "
	}
	if name := cmd.CommandPath(); name == "meshkv init" || name == "meshkv join" {
		service, _, _ := cmd.Root().Find([]string{"agent"})
		impliedByCommand := slices.Contains([]string{"init", "join", "server"}, typed)
		if service.Flags().Lookup(typed) != nil && agent.IsSetting(typed) && !impliedByCommand {
			return "set " + typed + " in /etc/meshkv.toml, which the service also reads; "
		}
	}
	var names []string
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden {
			names = append(names, f.Name)
		}
	})
	if name := advice.Flag(typed, names); name != "" {
		return "did you mean --" + name + "? "
	}
	return ""
}

// exactArgs requires exactly the named positional arguments.
func exactArgs(names ...string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		switch {
		case len(args) < len(names):
			return usererr.Usagef("%s is missing: usage: %s", names[len(args)], cmd.UseLine())
		case len(args) > len(names) && strings.ContainsAny(cmd.Use, "<>"):
			return usererr.Usagef("unexpected argument %q (for a file, use the shell's redirection): usage: %s", args[len(names)], cmd.UseLine())
		case len(args) > len(names):
			return usererr.Usagef("unexpected argument %q (quote values that contain spaces, and pass options as flags): usage: %s%s", args[len(names)], cmd.UseLine(), exampleHint(cmd))
		}
		return nil
	}
}

// exampleHint returns the first example of cmd as the last clause of an error, or "" if that is not one plain command.
func exampleHint(cmd *cobra.Command) string {
	first, _, _ := strings.Cut(strings.TrimSpace(cmd.Example), "\n")
	if !strings.HasPrefix(first, cmd.CommandPath()) || strings.ContainsAny(first, `#\`) {
		return ""
	}
	return "; for example: " + first
}

// optionalArg allows at most one positional argument.
func optionalArg(name string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return nil
		}
		return exactArgs(name)(cmd, args)
	}
}

// yesUsage is the help text of --yes.
const yesUsage = "do not ask for confirmation"

// isTerminal reports whether stream is a terminal.
func isTerminal(stream any) bool {
	if queue, ok := stream.(*logqueue.Writer); ok {
		stream = queue.Unwrap()
	}
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}
