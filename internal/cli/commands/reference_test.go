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

// TestCommandReference generates the commands of docs/cli.md from their help texts.
func TestCommandReference(t *testing.T) {
	root := rootForDocs()
	common := new(app).clientFlags(new(cobra.Command)).Flags()
	common.AddFlagSet(root.PersistentFlags())
	reference.Section(t, "cli.md", "the common flags", flagTable(common, nil))

	var index [][]string
	var sections strings.Builder
	for _, group := range root.Groups() {
		title := strings.TrimSuffix(group.Title, ":")
		fmt.Fprintf(&sections, "## %s\n\n", title)
		var links []string
		for _, cmd := range root.Commands() {
			if cmd.GroupID == group.ID && !cmd.Hidden {
				links = append(links, fmt.Sprintf("[`%s`](#meshkv-%[1]s)", cmd.Name()))
				describeCommand(&sections, cmd, common)
			}
		}
		index = append(index, []string{title, strings.Join(links, ", ")})
	}
	reference.Section(t, "cli.md", "the command groups", reference.Table([]string{"task", "commands"}, index))
	reference.Section(t, "cli.md", "the help texts", sections.String())
}

// describeCommand writes the sections of cmd and its subcommands. It omits the common flags.
func describeCommand(b *strings.Builder, cmd *cobra.Command, common *pflag.FlagSet) {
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
	isAgent := cmd.Name() == "agent"
	b.WriteString(flagTable(cmd.LocalFlags(), func(f *pflag.Flag) bool {
		same := common.Lookup(f.Name)
		return same != nil && same.Usage == f.Usage && same.DefValue == f.DefValue || isAgent && agent.IsSetting(f.Name)
	}))
	if isAgent {
		b.WriteString("The other flags are the agent's [settings](configuration.md).\n\n")
	}
	for _, sub := range cmd.Commands() {
		if !sub.Hidden {
			describeCommand(b, sub, common)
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
		if _, noEnv := f.Annotations[noEnvAnnotation]; noEnv {
			name += " †"
		}
		rows = append(rows, flagRow(name, f))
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
	reference.Section(t, "cli.md", "the codes of problems", reference.Table([]string{"code", "kind"}, rows))
}

// TestSettingsReference generates the settings of docs/configuration.md from the agent's flags.
func TestSettingsReference(t *testing.T) {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.SortFlags = false // related settings are declared together
	new(agent.Settings).AddFlags(flags)
	var rows [][]string
	flags.VisitAll(func(f *pflag.Flag) { rows = append(rows, flagRow("`"+f.Name+"`", f)) })
	reference.Section(t, "configuration.md", "the flags of the agent", reference.Table([]string{"setting", "default", "meaning"}, rows))
}
