package commands

import (
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

// With client flags in front, as in an alias, help and usage errors stay the same.
func TestClientFlagsBeforeHelp(t *testing.T) {
	lines := []string{"", "help", "help set add", "set", "set -h", "set list", "kv get a/b", "version", "--version", "completion bash"}
	var walk func(cmd *cobra.Command)
	walk = func(cmd *cobra.Command) {
		lines = append(lines, strings.TrimPrefix(cmd.CommandPath(), "meshkv")+" --help")
		for _, sub := range cmd.Commands() {
			walk(sub)
		}
	}
	walk(newApp(nil, io.Discard, io.Discard, func(string) (string, bool) { return "", false }).rootCommand())
	alias := []string{"--addr", "127.0.0.1:1", "--timeout=3s", "--token-file", "missing"}
	for _, line := range lines {
		args := strings.Fields(line)
		if got, want := meshkv(t, slices.Concat(alias, args)...), meshkv(t, args...); got != want {
			t.Errorf("meshkv %s: got %+v with client flags, want %+v", line, got, want)
		}
	}
	if r := meshkv(t, "--addr", "127.0.0.1:1", "agent", "--check"); r.code != codeUsage || !strings.Contains(r.stderr, "unknown flag: --addr") {
		t.Errorf("agent with --addr: %+v", r)
	}
}
