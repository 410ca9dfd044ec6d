package commands

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/agent"
)

// loadSettings resolves settings from flags, the environment and a configuration file,
// as the agent command does.
func loadSettings(t *testing.T, args []string, env map[string]string, file string) (agent.Settings, error) {
	t.Helper()
	var s agent.Settings
	flags := pflag.NewFlagSet("agent", pflag.ContinueOnError)
	s.AddFlags(flags)
	flags.String("config", "", "")
	if err := flags.Parse(args); err != nil {
		return s, err
	}
	if err := cmp.Or(applyEnv(flags, func(name string) (string, bool) { v, ok := env[name]; return v, ok })...); err != nil {
		return s, err
	}
	if file == "" {
		return s, nil
	}
	path := filepath.Join(t.TempDir(), "meshkv.toml")
	if err := os.WriteFile(path, []byte(file), 0o600); err != nil {
		t.Fatal(err)
	}
	_, err := agent.LoadConfig(path, flags)
	return s, err
}

func TestPrecedence(t *testing.T) {
	env := map[string]string{"MESHKV_ZONE": "from-env", "MESHKV_REAP_AFTER": "2h", "MESHKV_HTTP": ""}
	file := "zone = \"from-file\"\nreap-after = \"3h\"\nhttp = \"off\"\ndata-dir = \"d\"\njoin = [\"a:1\", \"b:2\"]\ninsecure = true\n" +
		"server = true\nbootstrap-servers = [\"n1\", \"n2\", \"n3\"]\nlog-store = \"boltdb\"\n"
	s, err := loadSettings(t, []string{"--zone", "from-flag"}, env, file)
	if err != nil {
		t.Fatal(err)
	}
	want := agent.Settings{
		DataDir: "d", Durability: "async", Bind: "127.0.0.1:7950", HTTP: "off", Join: []string{"a:1", "b:2"},
		Server: true, BootstrapServers: []string{"n1", "n2", "n3"}, LogStore: "boltdb", Zone: "from-flag", ReapAfter: 2 * time.Hour, ShutdownTimeout: 8 * time.Second, Insecure: true, LogLevel: "info", LogFormat: "text",
		Datacenter: "dc1",
	}
	s.Roles = nil // an unset list is empty, not nil
	s.Keyspaces = nil
	if !reflect.DeepEqual(s, want) {
		t.Errorf("got  %+v\nwant %+v", s, want)
	}
}

func TestBadSettings(t *testing.T) {
	for _, c := range []struct {
		name, file string
		env        map[string]string
		want       string
	}{
		{"unknown key", "nmae = \"x\"", nil, `unknown key "nmae"`},
		{"Consul's key", `retry_join = ["a"]`, nil, "that is a Consul setting: use --join"},
		{"underscore", `data_dir = "a"`, nil, `did you mean "data-dir"?`},
		{"unknown table", "[storage]\npath = \"x\"", nil, `unknown key "storage"`},
		{"no setting", "config = \"x\"", nil, `unknown key "config"`},
		{"no TOML", "name = ", nil, "line 1"},
		{"wrong type", "name = 1.5", nil, "name"},
		{"list of numbers", "join = [1]", nil, "join"},
		{"bad duration", "reap-after = \"soon\"", nil, "reap-after"},
		{"bad environment", "", map[string]string{"MESHKV_REAP_AFTER": "soon"}, "MESHKV_REAP_AFTER"},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, err := loadSettings(t, nil, c.env, c.file)
			var usage *usererr.UsageError
			if !errors.As(err, &usage) || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "\n") {
				t.Errorf("got %v, want one line of usage error with %q", err, c.want)
			}
		})
	}
}
