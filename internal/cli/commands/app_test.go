package commands

import (
	"encoding/json"
	"io"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

// Every command has help and accepts -o.
func TestEveryCommand(t *testing.T) {
	var walk func(cmd *cobra.Command)
	walk = func(cmd *cobra.Command) {
		path := strings.Fields(cmd.CommandPath())[1:]
		r := meshkv(t, append(path, "--help")...)
		if !cmd.HasParent() {
			r = meshkv(t, "help", "--all")
		}
		for line := range strings.Lines(r.stdout) {
			if len(line) > maxHelpWidth+1 && !strings.Contains(cmd.Example+"\n"+cmd.Long+"\n", line) {
				t.Errorf("%s --help: a line is too long: %s", cmd.CommandPath(), line)
			}
		}
		if r.code != 0 || !strings.Contains(r.stdout, "--output") || r.stderr != "" {
			t.Errorf("%s --help: %+v", cmd.CommandPath(), r)
		}
		r = meshkv(t, append(path, "-o", "xml")...)
		if r.code != codeUsage && cmd.HasParent() {
			t.Errorf("%s -o xml: code %d", cmd.CommandPath(), r.code)
		}
		for _, sub := range cmd.Commands() {
			walk(sub)
		}
	}
	a := newApp(nil, io.Discard, io.Discard, func(string) (string, bool) { return "", false })
	walk(a.rootCommand())

	for _, shell := range []string{"bash", "zsh", "fish", "powershell"} {
		if r := meshkv(t, "completion", shell); r.code != 0 || !strings.Contains(r.stdout, "meshkv") {
			t.Errorf("completion %s: code %d, %d bytes", shell, r.code, len(r.stdout))
		}
	}
	var v struct{ Version, Go, Platform string }
	if err := json.Unmarshal([]byte(must(t, "version", "-o", "json")), &v); err != nil || v.Version == "" || v.Go == "" {
		t.Errorf("version: %+v, %v", v, err)
	}
}
