// Package helptext lays out the help of a command for a given width.
package helptext

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Page returns the help of cmd, with all its subcommands and flags.
func Page(cmd *cobra.Command, width int) string {
	var b strings.Builder
	b.WriteString(description(cmd, width) + "\nUsage:\n")
	if cmd.Runnable() && cmd.HasParent() {
		b.WriteString(wrap("  ", cmd.UseLine(), "      ", width))
	}
	if cmd.HasAvailableSubCommands() {
		fmt.Fprintf(&b, "  %s COMMAND\n", cmd.CommandPath())
	}
	section(&b, "Aliases:", wrap("  ", strings.Join(cmd.Aliases, ", "), "  ", width))
	section(&b, "Examples:", examples(cmd.Example, width))
	for _, group := range append(slices.Clone(cmd.Groups()), &cobra.Group{Title: "Commands:"}) {
		section(&b, group.Title, list(cmd, width, func(sub *cobra.Command) bool { return sub.GroupID == group.ID }))
	}
	section(&b, "Flags:", usages(cmd.LocalFlags(), width))
	section(&b, "Global flags:", usages(cmd.InheritedFlags(), width))
	return b.String()
}

// usages describes flags without the "[=true|false]" that pflag appends to each boolean one, which narrows the descriptions.
func usages(flags *pflag.FlagSet, width int) string {
	shown := pflag.NewFlagSet("", pflag.ContinueOnError)
	shown.SortFlags = flags.SortFlags
	flags.VisitAll(func(f *pflag.Flag) {
		plain := *f
		if f.Value.Type() == "bool" {
			plain.Value = struct{ pflag.Value }{f.Value} // hides the method IsBoolFlag
		}
		shown.AddFlag(&plain)
	})
	return shown.FlagUsagesWrapped(width)
}

// Overview returns the short help of root, which lists only the named commands.
func Overview(root *cobra.Command, names []string, width int) string {
	var b strings.Builder
	b.WriteString(wrap("", root.Short+".", "", width))
	section(&b, "Everyday commands (a key is written KS/KEY, where KS is its keyspace):", list(root, width, func(sub *cobra.Command) bool { return slices.Contains(names, sub.Name()) }))
	more := fmt.Sprintf("'%s help COMMAND' describes a command; '%[1]s help --all' lists them all.", root.Name())
	return b.String() + "\n" + wrap("", more, "", width)
}

func section(b *strings.Builder, title, body string) {
	if strings.TrimSpace(body) != "" {
		fmt.Fprintf(b, "\n%s\n%s\n", title, strings.TrimRight(body, " \n"))
	}
}

// list returns a line for each visible subcommand that matches.
func list(cmd *cobra.Command, width int, match func(*cobra.Command) bool) string {
	var subs []*cobra.Command
	longest := 0
	for _, sub := range cmd.Commands() {
		if match(sub) && (sub.IsAvailableCommand() || sub.Name() == "help") {
			subs, longest = append(subs, sub), max(longest, len(sub.Name()))
		}
	}
	var b strings.Builder
	for _, sub := range subs {
		name := fmt.Sprintf("  %-*s  ", longest, sub.Name())
		b.WriteString(wrap(name, sub.Short, strings.Repeat(" ", len(name)), width))
	}
	return b.String()
}

// description fills the paragraphs of cmd's description. An indented line belongs to a list or a
// sample, and keeps its layout if it fits.
func description(cmd *cobra.Command, width int) string {
	text := cmd.Long
	if text == "" {
		text = cmd.Short
	}
	var filled, paragraph string
	for line := range strings.SplitSeq(strings.TrimRight(text, "\n"), "\n") {
		if line != "" && line[0] != ' ' && line[0] != '\t' {
			paragraph += " " + line
			continue
		}
		if line += "\n"; utf8.RuneCountInString(line) > width+1 {
			lastColumn := strings.LastIndex(line, "  ") + 2
			line = wrap(line[:lastColumn], line[lastColumn:], strings.Repeat(" ", lastColumn), width)
		}
		filled, paragraph = filled+wrap("", paragraph, "", width)+line, ""
	}
	return filled + wrap("", paragraph, "", width)
}

// wrap breaks text into lines of at most width characters, unless a word is longer. The first
// line starts with prefix, and the others with indent. It returns "" if text has no words.
func wrap(prefix, text, indent string, width int) string {
	return fill(prefix, strings.Fields(text), "", indent, width)
}

// fill is like wrap for a list of words, and ends each line but the last with continued.
func fill(prefix string, words []string, continued, indent string, width int) string {
	if len(words) == 0 {
		return ""
	}
	var b strings.Builder
	line := prefix + words[0]
	for _, word := range words[1:] {
		if utf8.RuneCountInString(line+word+continued) >= width {
			b.WriteString(line + continued + "\n")
			line = indent + word
		} else {
			line += " " + word
		}
	}
	return b.String() + line + "\n"
}

// examples breaks the long lines of a shell script so that it can still be copied: a comment moves
// above its command, and a command continues after a backslash. Quoted text is never broken.
func examples(script string, width int) string {
	var b strings.Builder
	var quote rune // the open quotation mark, which may be on an earlier line
	for line := range strings.SplitSeq(script, "\n") {
		var words []string
		prefix, comment, start := "  ", "", 0
		if quote != 0 {
			prefix = "" // the indentation is part of the quoted text
		}
		for i, r := range line + " " {
			switch {
			case quote != 0 && r == quote:
				quote = 0
			case quote != 0 && i < len(line):
			case r == '\'' || r == '"':
				quote = r
			case r == '#' && i == start:
				comment = line[i+1:]
			case r == ' ':
				if i > start {
					words = append(words, line[start:i])
				}
				start = i + 1
			}
			if comment != "" {
				break
			}
		}
		if utf8.RuneCountInString(line) <= width {
			b.WriteString(line + "\n")
			continue
		}
		b.WriteString(wrap("  # ", comment, "  # ", width))
		b.WriteString(fill(prefix, words, " \\", "      ", width))
	}
	return b.String()
}
