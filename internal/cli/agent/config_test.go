package agent

import (
	"bytes"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

// A reload applies the file's log level, reports settings that require a restart, and
// changes nothing if the file is invalid. Command-line flags always override the file.
func TestReload(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, before, after string
		args                []string
		level               slog.Level
		want                []string
	}{
		{"level", `log-level = "info"`, `log-level = "debug"`, nil, slog.LevelDebug, []string{"reloaded", "log_level=DEBUG"}},
		{"quieter", `log-level = "debug"`, `log-level = "error"`, nil, slog.LevelError, []string{"reloaded", "log_level=ERROR"}},
		{"louder", `log-level = "error"`, `log-level = "warn"`, nil, slog.LevelWarn, []string{"reloaded", "log_level=WARN"}},
		{"gone from the file", `log-level = "debug"`, ``, nil, slog.LevelInfo, []string{"reloaded", "log_level=INFO"}},
		{"command line", `log-level = "debug"`, `log-level = "info"`, []string{"--log-level", "warn"}, slog.LevelWarn, []string{"log_level=WARN"}},
		{"others", `zone = "a"`, "zone = \"b\"\njoin = [\"a:1\"]", nil, slog.LevelInfo, []string{"reloaded", "settings=join,zone"}},
		{"unknown level", `log-level = "warn"`, `log-level = "loud"`, nil, slog.LevelWarn, []string{"not reloaded", "loud"}},
		{"no TOML", `log-level = "warn"`, `log-level = `, nil, slog.LevelWarn, []string{"not reloaded", "line 1"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "meshkv.toml")
			write := func(text string) {
				if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			write(c.before)
			var (
				s   Settings
				out bytes.Buffer
			)

			flags := pflag.NewFlagSet("agent", pflag.ContinueOnError)
			s.AddFlags(flags)
			if err := flags.Parse(c.args); err != nil {
				t.Fatal(err)
			}
			conf, err := LoadConfig(path, flags)
			if err != nil {
				t.Fatal(err)
			}
			log, err := newLogger(&out, s.LogLevel, s.LogFormat, conf.level)
			if err != nil {
				t.Fatal(err)
			}
			write(c.after)
			conf.log = log
			done, err := conf.reloadFile()
			if failed := strings.HasPrefix(c.want[0], "not "); (err != nil) != failed || !failed && done.LogLevel != levelName(c.level) {
				t.Errorf("reloaded: %+v, %v", done, err)
			}
			for _, want := range c.want {
				if !strings.Contains(out.String(), want) {
					t.Errorf("got %q, want %q", out.String(), want)
				}
			}
			if got := conf.level.Level(); got != c.level {
				t.Errorf("level %v, want %v", got, c.level)
			}
		})
	}
}

// The log tail consists of complete lines, with tokens redacted.
func TestLogTail(t *testing.T) {
	c := &Config{tail: &logTail{}}
	line := strings.Repeat("x", 1000) + " mkvj_AbC-123 end\n"
	for range 1000 {
		c.logTo(io.Discard).Write([]byte(line))
	}
	text := string(c.Log())
	if len(text) > maxTail || len(text) < maxTail-2*len(line) || !strings.HasPrefix(text, "xxx") || !strings.HasSuffix(text, "(a token) end\n") || strings.Contains(text, "mkvj_") {
		t.Errorf("%d bytes: %.50q ... %q", len(text), text, text[len(text)-50:])
	}
}
