package commands

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/helptext"
	"github.com/meshkv/meshkv/internal/cli/userdocs"
)

func init() { cobra.EnableCommandSorting = false } // list commands in the order in which they are added

// addCommands adds all commands to root, grouped by task for --help. Within a group,
// the commands that are used most often come first.
func (a *app) addCommands(root *cobra.Command) {
	add := func(id, title string, commands ...*cobra.Command) {
		root.AddGroup(&cobra.Group{ID: id, Title: title + ":"})
		for _, cmd := range commands {
			cmd.GroupID = id
			root.AddCommand(cmd)
		}
	}
	add("keys", "Read and write keys",
		a.putCommand(), a.getCommand(), a.lsCommand(), a.delCommand(), a.expireCommand(), a.watchCommand(), a.historyCommand(), a.undoCommand(), a.keyspaceCommand())
	add("run", "Run nodes", a.demoCommand(), a.devCommand(), a.initCommand(), a.joinCommand(), a.agentCommand())
	add("monitor", "Check a cluster",
		a.statusCommand(), a.membersCommand(), a.doctorCommand(), a.topCommand(), a.uiCommand(), a.waitCommand())
	add("strong", "Locks, elections and transactions (strong keyspaces)",
		a.lockCommand(), a.electCommand(), a.locksCommand(), a.sessionsCommand(), a.casCommand(), a.txnCommand(), a.poolCommand())
	add("services", "Service discovery", a.serviceCommand(), a.holdCommand())
	add("files", "Distribute files", a.filesCommand())
	add("types", "Data types (CRDTs, in eventual keyspaces)",
		a.counterCommand(), a.setCommand(), a.mapCommand(), a.flagCommand(), a.logCommand(), a.boundedCommand(), a.updateCommand())
	add("data", "Back up and move data", a.backupCommand(), a.restoreCommand(), a.salvageCommand(), a.exportCommand(), a.importCommand(), a.copyRedisCommand(),
		compareConsulCommand(a), copyConsulCommand(a))
	add("net", "Connect containers", a.netCommand())
	add("cluster", "Change a cluster",
		a.joinTokenCommand(), a.leaveCommand(), a.forceLeaveCommand(), a.votersCommand(), a.decommissionCommand(), a.reloadCommand(), a.recoverCommand())
	add("security", "Control access", a.tokenCommand(), a.certCommand(), a.revokeCommand(), a.eraseCommand(), a.caCommand())
	add("debug", "Troubleshoot", a.debugCommand(), a.reachabilityCommand(), a.rttCommand(), a.diffCommand(), a.digestCommand())
	add("other", "Other", a.versionCommand(), a.completionCommand(), a.healthcheckCommand(), a.kubernetesSetupCommand(), a.kubernetesPreStopCommand(),
		markEnrolledCommand(a.service, a.serviceSettings))
	root.SetHelpFunc(func(cmd *cobra.Command, _ []string) { a.printHelp(cmd, false) })
	root.SetHelpCommand(a.helpCommand())
	root.SetHelpCommandGroupID("other")
	for _, cmd := range root.Commands() {
		inheritExamples(cmd)
	}
}

// inheritExamples gives a parent command without examples the first example of each of
// its subcommands.
func inheritExamples(parent *cobra.Command) {
	if parent.Example != "" {
		return
	}
	var lines []string
	for _, sub := range parent.Commands() {
		for line := range strings.SplitSeq(sub.Example, "\n") {
			if strings.Contains(line, sub.CommandPath()) {
				lines = append(lines, line)
				break
			}
		}
	}
	parent.Example = strings.Join(lines, "\n")
}

// parentCommand returns a command that only holds subcommands.
func parentCommand(use, short string, subcommands ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{
		Use:   use,
		Short: short,
		Args:  cobra.ArbitraryArgs,

		SuggestionsMinimumDistance: 2,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				return unknownCommand(cmd, args)
			}
			var names []string
			for _, sub := range cmd.Commands() {
				names = append(names, sub.Name())
			}
			return usererr.Usagef("%s needs a command (%s); '%s --help' describes them", use, strings.Join(names, ", "), cmd.CommandPath())
		},
	}
	cmd.AddCommand(subcommands...)
	return cmd
}

func (a *app) helpCommand() *cobra.Command {
	var all bool
	help := &cobra.Command{
		Use:     "help [COMMAND | --all]",
		Short:   "Describe a command, or list all commands",
		Example: "  meshkv help put\n  meshkv help keyspace create\n  meshkv help --all",
		RunE: func(cmd *cobra.Command, args []string) error {
			// The error can be ignored: Find fails only for commands without an Args
			// validator. Unknown names are left in rest.
			target, rest, _ := cmd.Root().Find(args)
			if len(rest) > 0 {
				return unknownCommand(target, rest)
			}
			target.InitDefaultHelpFlag()
			a.printHelp(target, all)
			return nil
		},
	}
	help.Flags().BoolVar(&all, "all", false, "list every command, not only the everyday ones")
	disableEnv(help, "all")
	return help
}

// everydayCommands are the commands that "meshkv --help" lists.
var everydayCommands = strings.Fields("put get ls del watch history undo keyspace demo init join status members doctor ui lock service files")

// maxHelpWidth is the width of help on a wide terminal, and in a pipe.
const maxHelpWidth = 100

// printHelp prints the help of cmd. For the root, it lists only the everyday commands unless all is true.
func (a *app) printHelp(cmd *cobra.Command, all bool) {
	width := maxHelpWidth
	if f, ok := a.stdout.(*os.File); ok {
		if columns, _, err := term.GetSize(int(f.Fd())); err == nil && columns > 0 {
			width = min(width, columns)
		}
	}
	if cmd.HasParent() || all {
		fmt.Fprint(a.stdout, helptext.Page(cmd, width))
	} else {
		fmt.Fprint(a.stdout, helptext.Overview(cmd, everydayCommands, width))
	}
	if !cmd.HasParent() {
		if all {
			fmt.Fprintln(a.stdout)
		}
		executable, _ := os.Executable() // if the path is unknown, Location returns the URL
		fmt.Fprintln(a.stdout, "Manual:", userdocs.Location(executable))
	}
}

// commandSuggestions maps commands that users know from other tools, or are likely to
// guess, to their meshkv equivalents. A key is one or two words. If a key has several
// equivalents, suggestCommand picks the first one that exists under the parent command
// that the user typed.
var commandSuggestions = map[string][]string{
	"rm": {"del"}, "remove": {"del", "rm"}, "delete": {"del", "rm"}, "del": {"rm"}, "unset": {"del"}, "drop": {"rm", "keyspace rm"},
	"list": {"ls"}, "keys": {"ls"}, "scan": {"ls"}, "show": {"get", "info"}, "cat": {"get"}, "read": {"get"}, "describe": {"info"},
	"write": {"put"}, "store": {"put"}, "add": {"put", "create"}, "new": {"create"}, "create": {"keyspace create"}, "unfreeze": {"thaw"},
	"incr": {"add", "counter add"}, "increment": {"add", "counter add"}, "subscribe": {"watch"}, "tail": {"watch"},
	"kv": {"get"}, "kv export": {"export"}, "kv import": {"import"},
	"server": {"agent"}, "serve": {"agent"}, "start": {"agent"}, "run": {"agent"}, "up": {"agent"},
	"bootstrap": {"init"}, "validate": {"agent --check"},
	"nodes": {"members"}, "node": {"members"}, "peers": {"members"}, "member": {"members"}, "cluster": {"status"},
	"member add": {"join-token"}, "member remove": {"force-leave"}, "cluster init": {"init"}, "cluster join": {"join TOKEN@HOST"},
	"health": {"status"}, "info": {"status"}, "ping": {"status"}, "endpoint": {"status"}, "monitor": {"top"}, "stats": {"top"},
	"web": {"ui"}, "dashboard": {"ui"}, "operator": {"voters"}, "raft": {"voters"},
	"keyspaces": {"keyspace ls"}, "namespace": {"keyspace"}, "bucket": {"keyspace"},
	"dump": {"backup"}, "save": {"backup"}, "load": {"restore"}, "snapshot": {"backup"}, "snapshot restore": {"restore"},
	"unlock": {"release", "locks release"}, "release": {"locks release"}, "break": {"release"},
	"session": {"sessions ls"}, "lease": {"sessions ls"}, "leases": {"sessions ls"}, "election": {"elect"}, "leader": {"elect"},
	"acl": {"token"}, "auth": {"token"}, "user": {"token"}, "role": {"token"}, "tls": {"ca"}, "keygen": {"init"},
	"catalog": {"service ls"}, "catalog nodes": {"members"},
}

// unknownCommand returns the error for args, which name no subcommand of cmd.
func unknownCommand(cmd *cobra.Command, args []string) error {
	hint := ""
	if best := suggestCommand(cmd, args); best != "" {
		hint = fmt.Sprintf("did you mean '%s %s'? ", cmd.CommandPath(), best)
	}
	if args[0] == "rollback" && !cmd.HasParent() {
		hint = "did you mean 'meshkv keyspace rollback' for keys, or 'meshkv files rollback' for a push? "
	}
	if cmd.CommandPath() == "meshkv set" && strings.Contains(args[0], "/") {
		hint = "to store a value, use 'meshkv put'; "
	}
	list := cmd.CommandPath() + " --help"
	if !cmd.HasParent() {
		list = "meshkv help --all"
	}
	return usererr.Usagef("unknown command %q: %s'%s' lists the commands", args[0], hint, list)
}

// suggestCommand returns the subcommand of cmd that the user probably meant, or "".
func suggestCommand(cmd *cobra.Command, args []string) string {
	exists := func(suggestion string) bool {
		name, _, _ := strings.Cut(suggestion, " ")
		return slices.ContainsFunc(cmd.Commands(), func(c *cobra.Command) bool { return c.Name() == name })
	}
	name := args[0]
	var candidates []string
	if len(args) > 1 {
		candidates = commandSuggestions[name+" "+args[1]]
		if name == "kv" { // Consul and NATS put their key commands under "kv"
			candidates = slices.Concat(candidates, []string{args[1]}, commandSuggestions[args[1]])
		}
	}
	candidates = slices.Concat(candidates, commandSuggestions[name])
	if i := slices.IndexFunc(candidates, exists); i >= 0 {
		return candidates[i]
	}
	near := cmd.SuggestionsFor(name)
	if len(near) == 0 {
		return ""
	}
	return slices.MaxFunc(near, func(a, b string) int { return cmp.Compare(commonPrefixLen(a, name), commonPrefixLen(b, name)) })
}

// commonPrefixLen returns the length in bytes of the common prefix of a and b.
func commonPrefixLen(a, b string) int {
	n := 0
	for n < len(a) && n < len(b) && a[n] == b[n] {
		n++
	}
	return n
}
