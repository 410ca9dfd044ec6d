package commands

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

// agent --check reports all errors in the flags, the environment and the
// configuration file, and starts nothing.
func TestAgentCheck(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		dir := t.TempDir()
		taken := bed.takenAddr()
		aFile := filepath.Join(dir, "file")
		if err := os.WriteFile(aFile, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		free := []string{"--name", "host-1", "--bind", "127.0.0.1:0", "--http", "127.0.0.1:0", "--data-dir", filepath.Join(dir, "none", "yet")}
		for _, c := range []struct {
			name, file string
			env        map[string]string
			args       []string
			want       []string // one substring per expected error
		}{
			{"none", `zone = "a"`, nil, free, nil},
			{"a file", "zonne = \"a\"\nreap-after = \"1 day\"\nhttp = \"nowhere\"", map[string]string{"MESHKV_SERVER": "perhaps"},
				[]string{"--data-dir", aFile, "--bind", "10.0.0.1:7950", "--log-store", "paper", "--log-level", "loud", "--max-memory", "2G", "--etcd", "127.0.0.1:0"},
				[]string{"MESHKV_SERVER", `unknown key "zonne"`, "reap-after", "--log-level", "--log-store", "--max-memory", "not loopback", `http address "nowhere"`, "is a file"}},
			{"an address that is taken", "", nil, append(free[:6:6], "--data-dir", dir, "--http", taken), []string{"is taken"}},
			{"a port of clients that is taken", "", nil, append(free[:len(free):len(free)], "--redis", taken), []string{"is taken"}},
			{"servers", "", nil, append(free[:len(free):len(free)], "--bootstrap-servers", "a,b,c"), []string{"--server"}},
			{"a token without a host", "", nil, append(free[:len(free):len(free)], "--join", "mkvj_secret"), []string{"TOKEN@HOST"}},
			{"a token that is none", "", nil, append(free[:len(free):len(free)], "--join", "mkvj_secret@127.0.0.1"), []string{"invalid or truncated"}},
			{"no authority", "", nil, append(free[:len(free):len(free)], "--authority", filepath.Join(dir, "missing.pem")), []string{"missing.pem"}},
		} {
			args := append([]string{"agent", "--check"}, c.args...)
			if c.file != "" {
				args = append(args, "--config", writeFile(t, c.file))
			}
			r := bed.command(append(args, "-o", "raw")...).withEnv(c.env).run()
			code := codeOK
			if len(c.want) > 0 {
				code = codeUsage
			}
			lines := strings.Split(strings.TrimSuffix(r.stdout, "\n"), "\n")
			if r.stdout == "" {
				lines = nil
			}
			if r.code != code || len(lines) != len(c.want) || r.stderr != "" || strings.Contains(r.stdout, "secret") {
				t.Errorf("%s: code %d, want %d and %d errors:\n%s%s", c.name, r.code, code, len(c.want), r.stdout, r.stderr)
			}
			for _, want := range c.want {
				if !strings.Contains(r.stdout, want) {
					t.Errorf("%s: no error contains %q:\n%s", c.name, want, r.stdout)
				}
			}
		}
		if _, err := os.Stat(filepath.Join(dir, "none")); !os.IsNotExist(err) {
			t.Errorf("--check created the directory: %v", err)
		}
	})
}

func TestAgentCheckWarnsOfBootstrapList(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		for list, invalid := range map[string]bool{"a": false, "a,b": true, "a,b,c": false, "a,b,a": true} {
			r := bed.meshkv("agent", "--check", "--name", "a", "--bind", "127.0.0.1:0", "--http", "127.0.0.1:0", "--data-dir", t.TempDir(), "--server", "--bootstrap-servers", list)
			if r.code != codeOK || strings.Contains(r.stderr, "1, 3 or 5") != invalid {
				t.Errorf("%s: got %+v, want a warning: %t", list, r, invalid)
			}
		}
	})
}

// agent --check accepts the settings of an agent that is already running, but still validates them.
func TestAgentCheckWhileRunning(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		a := bed.newAgent("host-1")
		dns := a.sys.machine.Host.Addr(8600)
		a.withFlags("--dns", dns).start()
		check := func(flags ...string) result {
			return a.sys.command(append([]string{"agent", "--check", "--insecure", "--name", a.name, "--data-dir", a.dir, "--bind", a.bind, "--http", a.http, "--dns"}, flags...)...).run()
		}
		check(dns).expect(t, codeOK, "can start")
		check("8600").expect(t, codeUsage, "use HOST:PORT")
		check(dns, "--dns-forward", dns).expect(t, codeUsage, "own DNS endpoint")
	})
}

// agent --check warns about a world-readable configuration file that contains a token.
func TestAgentCheckWarnsAboutExposedToken(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("file modes are not checked on Windows")
	}
	config := writeFile(t, `join = ["mkvs_abc@10.0.0.1"]`)
	if err := os.Chmod(config, 0o644); err != nil {
		t.Fatal(err)
	}
	runTestbed(t, func(t *testing.T, bed *testbed) {
		if r := bed.meshkv("agent", "--check", "--config", config, "--data-dir", t.TempDir()); !strings.Contains(r.stderr, "readable by all users (mode 0644)") {
			t.Errorf("agent --check: got %+v", r)
		}
	})
}
