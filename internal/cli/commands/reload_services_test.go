package commands

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Both "meshkv reload" and Consul's route apply service files, and a broken file changes nothing.
func TestReloadServiceFiles(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		dir := t.TempDir()
		write := func(name, text string) {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		write("a.hcl", `service { name = "first" }`)
		a := bed.newAgent("host-1")
		at := a.sys.machine.Host.Addr(8500)
		a.flags = []string{"--consul", at, "--service-files", dir}
		a.start()
		consulReload := func() string {
			req, _ := http.NewRequest(http.MethodPut, "http://"+at+"/v1/agent/reload", nil)
			resp, err := bed.httpClient(at).Do(req)
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			body, _ := io.ReadAll(resp.Body)
			return resp.Status + " " + string(body)
		}
		wantOnly := func(want string) {
			t.Helper()
			got := consulGet(t, bed, at, "/v1/agent/services")
			for _, name := range []string{"first", "second", "third"} {
				if strings.Contains(got, name) != (name == want) {
					t.Errorf("got %s, want only %s", got, want)
				}
			}
		}

		write("a.hcl", "server = true\nservice { name = \"second\" }")
		if r := bed.meshkv("reload", "-o", "json", "--addr", a.http); r.code != 0 || !strings.Contains(r.stdout, `"service-files"`) || !strings.Contains(r.stderr, "use --server") {
			t.Errorf("reload: %+v", r)
		}
		wantOnly("second")

		write("a.hcl", `service { name = "third" }`)
		for text, want := range map[string]string{
			"\n= broken": "b.hcl: line 2",
			"check {\n name = \"c\"\n args = [\"true\"]\n}":                   "b.hcl: line 3: script checks are disabled",
			"\ncheck {\n name = \"c\"\n ttl = \"1h\"\n service_id = \"x\"\n}": "b.hcl: line 2",
		} {
			write("b.hcl", text)
			if r := bed.meshkv("reload", "--addr", a.http); r.code == 0 || !strings.Contains(r.stderr, want) {
				t.Errorf("got %+v, want %s", r, want)
			}
			if got := consulReload(); !strings.HasPrefix(got, "400") || !strings.Contains(got, want) {
				t.Errorf("got %s, want %s", got, want)
			}
			wantOnly("second")
		}
		write("b.hcl", "")
		if got := consulReload(); !strings.HasPrefix(got, "200") {
			t.Error(got)
		}
		wantOnly("third")
	})
}

// A reload skips a malformed file that the start skipped, until that file has defined something.
func TestReloadSkipsWhatTheStartSkipped(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		dir := t.TempDir()
		write := func(name, text string) {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		write("consul.hcl", "= foreign")
		a := bed.newAgent("host-1").withFlags("--service-files", dir).start()
		write("web.hcl", `service { name = "web" }`)
		for _, step := range []struct {
			text     string
			ok       bool
			services string
		}{
			{"= foreign", true, "web"},
			{"server = true", true, "web"},
			{"= foreign again", true, "web"},
			{"service {", false, "web"},
			{`service { name = "db" }`, true, "db web"},
			{"= damaged", false, "db web"},
		} {
			write("consul.hcl", step.text)
			if r := bed.meshkv("reload", "--addr", a.http); (r.code == 0) != step.ok {
				t.Errorf("reload with %q: got %+v, want success %t", step.text, r, step.ok)
			}
			if got := strings.Fields(bed.must("service", "ls", "-o", "raw", "--addr", a.http)); strings.Join(got, " ") != step.services {
				t.Errorf("after %q: got the services %s, want %s", step.text, got, step.services)
			}
		}
	})
}
