package commands

import (
	"io"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/internal/cli/helptext"
)

// Every command has a one-line description, and an example that uses the command with
// flags that exist.
func TestEveryCommandHasDescriptionAndExample(t *testing.T) {
	root := newApp(nil, io.Discard, io.Discard, func(string) (string, bool) { return "", false }).rootCommand()
	root.InitDefaultHelpCmd()
	invocation := regexp.MustCompile(`\bmeshkv ([^|#)\n]*)`)
	var walk func(cmd *cobra.Command)
	walk = func(cmd *cobra.Command) {
		path := cmd.CommandPath()
		if cmd.Short == "" || len(cmd.Short) > 80 || strings.Contains(cmd.Short, "\n") || strings.HasSuffix(cmd.Short, ".") {
			t.Errorf("%s: description %q must be one line of at most 80 characters, without a period", path, cmd.Short)
		}
		if !strings.Contains(cmd.Example, path) {
			t.Errorf("%s has no example", path)
		}
		if cmd.Parent() == root && cmd.GroupID == "" {
			t.Errorf("%s is in no group", path)
		}
		for _, m := range invocation.FindAllStringSubmatch(cmd.Example, -1) {
			own, _, _ := strings.Cut(m[1], " -- ")
			used, _, err := root.Find(strings.Fields(own))
			if err != nil || used == root {
				t.Errorf("%s: example %q names no command", path, m[0])
				continue
			}
			for _, f := range longFlag.FindAllString(own, -1) {
				if used.Flag(f[2:]) == nil {
					t.Errorf("%s: example %q uses the unknown flag %s", path, m[0], f)
				}
			}
		}
		for _, sub := range cmd.Commands() {
			walk(sub)
		}
	}
	walk(root)
}

func TestHelpStartsWithEverydayCommands(t *testing.T) {
	command := regexp.MustCompile(`(?m)^  ([a-z-]+)  +[A-Z]`)
	short := must(t, "--help")
	if listed := command.FindAllStringSubmatch(short, -1); len(listed) != len(everydayCommands) || listed[0][1] != "put" || strings.Count(short, "\n") > 24 {
		t.Errorf("want the everyday commands on one screen, got\n%s", short)
	}
	root := newApp(nil, io.Discard, io.Discard, func(string) (string, bool) { return "", false }).rootCommand()
	all := must(t, "help", "--all")
	for _, cmd := range root.Commands() {
		if !cmd.Hidden && !strings.Contains(all, "\n  "+cmd.Name()+"  ") {
			t.Errorf("help --all lacks %s", cmd.Name())
		}
	}
}

func TestHelpLeadsToTheManual(t *testing.T) {
	for _, args := range [][]string{{"--help"}, {"help", "--all"}} {
		if got := must(t, args...); !strings.Contains(got, "\nManual: https://github.com/meshkv/meshkv#readme") {
			t.Errorf("meshkv %s does not name the manual:\n%s", args, got)
		}
	}
}

func TestGuessedCommands(t *testing.T) {
	for guess, want := range map[string]string{
		"kv get a/b":                "get",
		"kv put a/b c":              "put",
		"kv delete --recurse a/":    "del",
		"kv":                        "get",
		"bootstrap":                 "init",
		"serve --name host-1":       "agent",
		"cluster join 10.0.0.1":     "join TOKEN@HOST",
		"member list":               "members",
		"snapshot save a.db":        "backup",
		"snapshot restore a.db":     "restore",
		"unlock jobs/a":             "locks release",
		"locks list":                "locks ls",
		"locks relase jobs/a":       "locks release",
		"counter incr stats/a":      "counter add",
		"keyspace list --addr host": "keyspace ls",
		"help keyspace delete":      "keyspace rm",
	} {
		r := meshkv(t, strings.Fields(guess)...)
		if r.code != codeUsage || !strings.Contains(r.stderr, "did you mean 'meshkv "+want+"'?") {
			t.Errorf("meshkv %s: got %+v, want a suggestion of %q", guess, r, want)
		}
	}
}

func TestHabitsFromConsul(t *testing.T) {
	for typed, want := range map[string][]string{
		"rollback config --to 5m":         {"'meshkv keyspace rollback'", "'meshkv files rollback'"},
		"catalog":                         {"'meshkv service ls'"},
		"catalog nodes":                   {"'meshkv members'"},
		"get -recurse config/":            {"'meshkv ls KS/PREFIX'"},
		"get config/ --recurse":           {"'meshkv ls KS/PREFIX'"},
		"lock jobs/a ls -l":               {"meshkv lock jobs/a -- ls"},
		"lock jobs/a ls":                  {"meshkv lock jobs/a -- ls"},
		"lock jobs/a --shard":             {"--shared"},
		"service register conf.d/web.hcl": {"--service-files"},
		"leave host-2":                    {"run 'meshkv leave' on host-2", "'meshkv force-leave host-2'"},
	} {
		wantResult(t, meshkv(t, strings.Fields(typed)...), codeUsage, want...)
	}
}

// A file name such as web.json is also a valid service name.
func TestRegisteringAFileName(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		addr := "--addr=" + bed.newAgent("host-1").start().http
		wantResult(t, bed.meshkv("service", "register", "web.json", addr), codeOK, "--service-files", "'meshkv service deregister web.json'")
	})
}

func TestHelpFitsTheTerminal(t *testing.T) {
	for _, cmd := range allCommands() {
		for _, width := range []int{80, maxHelpWidth} {
			for line := range strings.SplitSeq(helptext.Page(cmd, width), "\n") {
				if utf8.RuneCountInString(line) > width {
					t.Errorf("%s: longer than %d columns: %s", cmd.CommandPath(), width, line)
				}
			}
		}
	}
}
