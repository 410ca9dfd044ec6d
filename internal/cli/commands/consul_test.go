package commands

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// consulGet returns the body of a response from the Consul endpoint at addr.
func consulGet(t *testing.T, bed *testbed, addr, path string) string {
	t.Helper()
	resp, err := bed.httpClient(addr).Get("http://" + addr + path)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("GET %s: %s, %v: %s", path, resp.Status, err, body)
	}
	return string(body)
}

// An agent registers its service files at each start, and forgets a file that is gone.
func TestConsulServiceFiles(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		dir := t.TempDir()
		for _, name := range []string{"web", "db"} {
			if err := os.WriteFile(filepath.Join(dir, name+".json"), []byte(`{"service":{"name":"`+name+`"}}`), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		a := bed.newAgent("host-1")
		at := a.sys.machine.Host.Addr(8500)
		a.flags = []string{"--consul", at, "--service-files", dir, "--datacenter", "zurich"}
		a.start()
		if got := consulGet(t, bed, at, "/v1/catalog/services?dc=zurich"); got != `{"consul":[],"db":[],"web":[]}` {
			t.Errorf("services: %s", got)
		}
		a.stop()
		if err := os.Remove(filepath.Join(dir, "db.json")); err != nil {
			t.Fatal(err)
		}
		a.start()
		time.Sleep(time.Minute)
		if got := consulGet(t, bed, at, "/v1/catalog/services"); got != `{"consul":[],"web":[]}` {
			t.Errorf("services after deleting a file: %s", got)
		}
	})
}

func TestConsulBadSettings(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		for _, c := range []struct{ args, want string }{
			{"--consul " + bed.takenAddr(), "is taken"},
			{"--consul 8500", "use HOST:PORT"},
			{"--consul 0.0.0.0:0", "is not loopback"},
			{"--consul 127.0.0.1:0 --consul-keyspace A", "--consul-keyspace"},
			{"--datacenter a.b", "--datacenter"},
			{"--service-files " + filepath.Join(t.TempDir(), "missing"), "no such file"},
			{"--service-files " + writeFile(t, `{"service":{"name":"web","prot":80}}`), `unknown field "prot"`},
			{"--service-files " + writeFile(t, `{"service":{"name":"a/b"}}`), `service "a/b"`},
		} {
			args := append([]string{"agent", "--durability", "memory", "--bind", "127.0.0.1:0", "--http", "127.0.0.1:0"}, strings.Fields(c.args)...)
			for _, args := range [][]string{args, append(args, "--check")} {
				if r := bed.meshkv(args...); r.code == 0 || !strings.Contains(r.stderr+r.stdout, c.want) {
					t.Errorf("%s: %+v", args, r)
				}
			}
		}
	})
}

// A strong keyspace keeps Consul's flags and expiry times through import and export.
func TestImportKeepsConsulFlags(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		a := bed.newAgent("host-1")
		at := a.sys.machine.Host.Addr(8500)
		a.flags = []string{"--server", "--bootstrap-servers", "host-1", "--consul", at}
		a.start()
		importAs := func(keyspace, text, wantPut string) result {
			t.Helper()
			r := bed.meshkv("import", keyspace, writeFile(t, text), "-o", "raw", "--addr", a.http)
			if r.code != 0 || r.stdout != wantPut+"\n" {
				t.Fatalf("import into %s: %+v, want %s keys put", keyspace, r, wantPut)
			}
			return r
		}
		const export = `[{"key":"a","flags":16210313421097356768,"value":"MQ=="},{"key":"b","flags":0,"value":""}]`
		importAs("consul", export, "2")
		if got := consulGet(t, bed, at, "/v1/kv/a"); !strings.Contains(got, `"Flags":16210313421097356768,"Value":"MQ=="`) {
			t.Errorf("the imported key: %s", got)
		}
		importAs("consul", export, "0")
		importAs("consul", strings.Replace(export, `"flags":0`, `"flags":7`, 1), "1")
		importAs("consul", `{"key":"c","value":"1","expires":"2000-01-02T00:00:00Z"}`, "1")

		bed.must("keyspace", "create", "copy", "--mode", "strong", "--addr", a.http)
		importAs("copy", bed.must("export", "consul", "--addr", a.http), "3")
		copied := bed.must("export", "copy", "--addr", a.http)
		for _, want := range []string{`"flags":16210313421097356768`, `"flags":7`, `"expires":"2000-01-02T00:00:00Z"`} {
			if !strings.Contains(copied, want) {
				t.Errorf("the export of the copy lacks %s:\n%s", want, copied)
			}
		}

		if r := importAs("eventual", export, "2"); !strings.Contains(r.stderr, "dropped the Consul flags of 1 key") {
			t.Errorf("import into an eventual keyspace: %+v", r)
		}
		importAs("eventual", export, "0")
	})
}
