package commands

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/meshkv/meshkv/internal/cli/agent"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/internal/testutil/reference"
)

// TestCommandReference generates the commands of docs/reference/cli.md from their help texts.
func TestCommandReference(t *testing.T) {
	root := rootForDocs()
	common := new(app).clientFlags(new(cobra.Command)).Flags()
	common.AddFlagSet(root.PersistentFlags())
	reference.Section(t, "reference/cli.md", "the common flags", flagTable(common, nil))
	groups := sharedFlagGroups(t, root)
	for _, g := range groups {
		if g.heading != "" {
			reference.Section(t, "reference/cli.md", "the "+strings.ToLower(g.heading), flagTable(g.flags, nil))
		}
	}

	var index [][]string
	var sections strings.Builder
	for _, group := range root.Groups() {
		title := strings.TrimSuffix(group.Title, ":")
		fmt.Fprintf(&sections, "## %s\n\n", title)
		var links []string
		for _, cmd := range root.Commands() {
			if cmd.GroupID == group.ID && !cmd.Hidden {
				links = append(links, fmt.Sprintf("[`%s`](#meshkv-%[1]s)", cmd.Name()))
				describeCommand(&sections, cmd, common, groups)
			}
		}
		index = append(index, []string{title, strings.Join(links, ", ")})
	}
	reference.Section(t, "reference/cli.md", "the command groups", reference.Table([]string{"task", "commands"}, index))
	reference.Section(t, "reference/cli.md", "the help texts", sections.String())

	repeats := make(map[string]int)
	for line := range strings.Lines(sections.String()) {
		if repeats[line]++; repeats[line] == 3 && strings.HasPrefix(line, "| `-") {
			t.Errorf("docs/reference/cli.md would repeat this flag for three or more commands; add it to sharedFlagGroups:\n%s", line)
		}
	}
}

// A flagGroup is a set of flags that several commands share. docs/reference/cli.md describes the flags once, and each command links to them.
type flagGroup struct {
	heading string         // the group's own section, if it has one
	home    *cobra.Command // otherwise, the command whose section describes the flags
	flags   *pflag.FlagSet
}

// sharedFlagGroups returns the groups. Each flag is given as a command that has it, followed by the flag's name.
func sharedFlagGroups(t *testing.T, root *cobra.Command) []flagGroup {
	group := func(heading string, sources ...string) flagGroup {
		g := flagGroup{heading: heading, flags: pflag.NewFlagSet("", pflag.ContinueOnError)}
		for _, source := range sources {
			words := strings.Split(source, " --")
			cmd, _, _ := root.Find(strings.Fields(words[0])) // for an unknown command, the flags are not found
			for _, name := range words[1:] {
				f := cmd.Flags().Lookup(name)
				if f == nil {
					t.Fatalf("meshkv %s has no flag --%s", words[0], name)
				}
				g.flags.AddFlag(f)
			}
			if heading == "" {
				g.home = cmd
			}
		}
		return g
	}
	return []flagGroup{
		group("Consistency flags", "put --acks --after --durable --show-token", "ls --seen"),
		group("Paging flags", "set ls --after --limit"),
		group("Other shared flags", "undo --timeout --yes", "restore --floor", "net run --state-dir --log-format"),
		group("", "lock --grace --timeout --ttl"),
		group("", "service run --address --check-http --check-interval --check-tcp --check-timeout --check-ttl --meta --port --tag"),
		group("", "files push --diff --dry-run --healthy-for --min-hosts --service --show-private --stages --timeout --wait"),
	}
}

// hasSameFlag reports whether flags has a flag with the same name, meaning and default as f.
func hasSameFlag(flags *pflag.FlagSet, f *pflag.Flag) bool {
	same := flags.Lookup(f.Name)
	return same != nil && same.Usage == f.Usage && same.DefValue == f.DefValue
}

// link returns the sentence that refers to g for the named flags.
func (g flagGroup) link(names []string) string {
	anchor := func(heading string) string { return strings.ReplaceAll(strings.ToLower(heading), " ", "-") }
	if g.home != nil {
		return fmt.Sprintf("As for [`%s`](#%s): %s.", g.home.CommandPath(), anchor(g.home.CommandPath()), strings.Join(names, ", "))
	}
	return fmt.Sprintf("[%s](#%s): %s.", g.heading, anchor(g.heading), strings.Join(names, ", "))
}

// describeFlags writes a table of the flags that only cmd has, and links for those that it shares. It omits the common flags.
func describeFlags(b *strings.Builder, cmd *cobra.Command, common *pflag.FlagSet, groups []flagGroup) {
	var notes []string
	shared := make([][]string, len(groups))
	isAgent := cmd.Name() == "agent"
	b.WriteString(flagTable(cmd.LocalFlags(), func(f *pflag.Flag) bool {
		if hasSameFlag(common, f) || isAgent && agent.IsSetting(f.Name) {
			return true
		}
		if same := common.Lookup(f.Name); same != nil && same.Usage == f.Usage {
			notes = append(notes, fmt.Sprintf("[`--%s`](#common-flags) defaults to `%s`.", f.Name, f.DefValue))
			return true
		}
		i := slices.IndexFunc(groups, func(g flagGroup) bool { return g.home != cmd && hasSameFlag(g.flags, f) })
		if i >= 0 {
			shared[i] = append(shared[i], "`--"+f.Name+"`"+noEnvMark(f))
		}
		return i >= 0
	}))
	for i, names := range shared {
		if len(names) > 0 {
			notes = append(notes, groups[i].link(names))
		}
	}
	if isAgent {
		notes = append(notes, "The other flags are the agent's [settings](configuration.md).")
	}
	if len(notes) > 0 {
		b.WriteString(strings.Join(notes, "\n") + "\n\n")
	}
}

// noEnvMark returns the mark of a flag that has no environment variable, or "".
func noEnvMark(f *pflag.Flag) string {
	if _, noEnv := f.Annotations[noEnvAnnotation]; noEnv {
		return " †"
	}
	return ""
}

// describeCommand writes the sections of cmd and its subcommands.
func describeCommand(b *strings.Builder, cmd *cobra.Command, common *pflag.FlagSet, groups []flagGroup) {
	fmt.Fprintf(b, "### %s\n\n", cmd.CommandPath())
	if !cmd.HasSubCommands() || talksToNode(cmd) {
		fmt.Fprintf(b, "`%s`\n\n", strings.TrimSuffix(cmd.UseLine(), " [flags]"))
	}
	if cmd.Long == "" {
		fmt.Fprintf(b, "%s.\n\n", markdown(cmd.Short))
	} else {
		// Help texts are laid out for a terminal, with indented lists and samples.
		fmt.Fprintf(b, "```text\n%s\n```\n\n", strings.TrimSpace(cmd.Long))
	}
	if cmd.Example != "" && (!cmd.HasSubCommands() || talksToNode(cmd)) {
		fmt.Fprintf(b, "```sh%s\n```\n\n", strings.ReplaceAll("\n"+cmd.Example, "\n  ", "\n"))
	}
	describeFlags(b, cmd, common, groups)
	for _, sub := range cmd.Commands() {
		if !sub.Hidden {
			describeCommand(b, sub, common, groups)
		}
	}
}

// flagTable lists the visible flags, except those for which omit, if not nil, returns true.
func flagTable(flags *pflag.FlagSet, omit func(*pflag.Flag) bool) string {
	var rows [][]string
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Hidden || omit != nil && omit(f) {
			return
		}
		value, _ := pflag.UnquoteUsage(f)
		name := "`" + strings.TrimSpace("--"+f.Name+" "+value) + "`"
		if f.Shorthand != "" {
			name = "`-" + f.Shorthand + "`, " + name
		}
		rows = append(rows, flagRow(name+noEnvMark(f), f))
	})
	return reference.Table([]string{"flag", "default", "meaning"}, rows)
}

// flagRow returns the name, the default and the meaning of a flag.
func flagRow(name string, f *pflag.Flag) []string {
	_, usage := pflag.UnquoteUsage(f)
	usage, value, _ := strings.Cut(markdown(usage), " (default: ")
	value = strings.TrimSuffix(value, ")")
	if !slices.Contains([]string{"", "0", "0s", "false", "[]"}, f.DefValue) {
		value = "`" + strings.Trim(f.DefValue, "[]") + "`"
	}
	return []string{name, value, usage}
}

// literal matches what a help text means literally: a quoted command or value, a flag, or a wildcard.
var literal = regexp.MustCompile(`\B'[^']+'\B|\B--[a-z][a-z-]*|\*`)

// markdown converts one line of a help text.
func markdown(text string) string {
	return literal.ReplaceAllStringFunc(text, func(s string) string { return "`" + strings.Trim(s, "'") + "`" })
}

// TestKindsReference generates the table of the kinds that 'meshkv doctor' prints in place of some codes.
func TestKindsReference(t *testing.T) {
	var rows [][]string
	for _, code := range problemCodes(t) {
		if kind := problem.Kind(problem.Problem{Code: problem.Code(code)}); kind != code {
			rows = append(rows, []string{"`" + code + "`", "`" + kind + "`"})
		}
	}
	reference.Section(t, "reference/cli.md", "the codes of problems", reference.Table([]string{"code", "kind"}, rows))
}

// TestSettingsReference generates the settings of docs/reference/configuration.md from the agent's flags.
func TestSettingsReference(t *testing.T) {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.SortFlags = false // related settings are declared together
	new(agent.Settings).AddFlags(flags)
	var rows [][]string
	flags.VisitAll(func(f *pflag.Flag) { rows = append(rows, flagRow("`"+f.Name+"`", f)) })
	reference.Section(t, "reference/configuration.md", "the flags of the agent", reference.Table([]string{"setting", "default", "meaning"}, rows))
}
