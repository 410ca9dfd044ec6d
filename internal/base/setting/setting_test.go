package setting

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func TestForGo(t *testing.T) {
	inner := Errorf("%w: set %s", io.EOF, Init)
	for _, c := range []struct {
		err       error
		cli, inGo string
	}{
		{inner, "EOF: set --init", "EOF: set Config.Init"},
		{fmt.Errorf("start: %w; retry", inner), "start: EOF: set --init; retry", "start: EOF: set Config.Init; retry"},
		{Errorf("%w, or %s", inner, JoinToken), "EOF: set --init, or --join TOKEN@HOST", "EOF: set Config.Init, or TOKEN@HOST in Config.Join"},
		{errors.Join(inner, Errorf("%s", Bind)), "EOF: set --init\n--bind", "EOF: set Config.Init\nConfig.Bind"},
		{Errorf("%w in %s (%s)", io.EOF, "/a --init", DataDir), "EOF in /a --init (--data-dir)", "EOF in /a --init (Config.DataDir)"},
		{io.EOF, "EOF", "EOF"},
	} {
		err := ForGo(c.err)
		if err.Error() != c.inGo || ForCLI(err).Error() != c.cli || !errors.Is(err, io.EOF) {
			t.Errorf("got %q and %q, want %q and %q, wrapping the cause", err, ForCLI(err), c.inGo, c.cli)
		}
	}
	if err := ForGo(nil); err != nil {
		t.Errorf("nil became %v", err)
	}
}

func TestRemoteForGo(t *testing.T) {
	for text, want := range map[string]string{
		"--init or --join":               "Config.Init or Config.Join",
		"use --join TOKEN@HOST (--init)": "use TOKEN@HOST in Config.Join (Config.Init)",
		"--initial --join-all":           "--initial --join-all",
		`name "a \" --init": --init`:     `name "a \" --init": Config.Init`,
		"open /data/--init":              "open /data/--init",
		"run 'meshkv agent --init'":      "run 'meshkv agent --init'",
	} {
		original := errors.New(text)
		err := RemoteForGo(original)
		if err.Error() != want || !errors.Is(err, original) || ForCLI(err) != original {
			t.Errorf("%s: got %q, want %q, wrapping the original", text, err, want)
		}
	}
	if err := RemoteForGo(nil); err != nil {
		t.Errorf("nil became %v", err)
	}
}

// An application would see a flag that an error of node.Start spells out.
func TestStartErrorsSpellOutNoFlag(t *testing.T) {
	format := regexp.MustCompile(`(?:Errorf|errors\.New|invalid)\("((?:[^"\\]|\\.)*)"`)
	for _, dir := range []string{"node", "node/internal/security", "gossip/mesh", "internal/base/adminsocket"} {
		files, _ := filepath.Glob(filepath.Join("../../..", dir, "*.go"))
		if len(files) == 0 {
			t.Errorf("%s has no Go files", dir)
		}
		for _, file := range files {
			source, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			for _, m := range format.FindAllStringSubmatch(string(source), -1) {
				if TextForGo(m[1]) != m[1] && !strings.HasSuffix(file, "_test.go") {
					t.Errorf("%s: %q names a flag; pass a Name to setting.Errorf", file, m[1])
				}
			}
		}
	}
}
