package commands

import (
	"fmt"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/client"
)

// A file that the keyspace would reject halfway is rejected before the first batch is written, and by --dry-run.
func TestImportChecksLimitsBeforeWriting(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		addr := bed.startServer("host-1").http
		run := func(args ...string) result { return bed.meshkv(append(args, "--addr", addr)...) }
		const batchChanges = client.MaxUpdateChanges / 2 // the size of an import's batches
		var batch strings.Builder                        // enough keys to fill the first batch
		for i := range batchChanges {
			fmt.Fprintf(&batch, "k%04d=1\n", i)
		}
		lastLine := fmt.Sprintf(`line %d: key "z"`, batchChanges+1)
		for _, c := range []struct {
			keyspace string
			setup    []string
			last     string
			want     string
		}{
			{"new", nil, strings.Repeat("v", 64<<10+1), lastLine + ": the value has 65,537 bytes"},
			{"strong", []string{"create", "--mode", "strong"}, strings.Repeat("v", 3<<19+1), lastLine + ": the value has 1,572,865 bytes"},
			{"small", []string{"set", "--max-value", "4"}, "12345", lastLine + ": the value has 5 bytes"},
			{"typed", []string{"set", "--schema", writeFile(t, `{"type":"number"}`)}, "x", lastLine},
			{"few", []string{"set", "--max-keys", fmt.Sprint(batchChanges)}, "1", fmt.Sprint("--max-keys ", batchChanges+1)},
			{"tight", []string{"set", "--max-bytes", "4KiB"}, strings.Repeat("v", 2000), "--max-bytes"},
			{"frozen", []string{"freeze"}, "1", "keyspace thaw frozen"},
		} {
			if c.setup != nil {
				if c.setup[0] == "freeze" {
					bed.must("keyspace", "set", c.keyspace, "--max-value", "4", "--addr", addr)
				}
				bed.must(append(append([]string{"keyspace"}, c.setup...), c.keyspace, "--addr", addr)...)
			}
			file := writeFile(t, batch.String()+"z="+c.last+"\n")
			for _, dry := range []string{"--dry-run=true", "--dry-run=false"} {
				if r := run("import", c.keyspace, file, dry); r.code == codeOK || !strings.Contains(r.stderr, "nothing was changed") || !strings.Contains(r.stderr, c.want) {
					t.Errorf("%s %s: got %+v, want %q", c.keyspace, dry, r, c.want)
				}
			}
			if r := run("get", c.keyspace+"/k0000"); r.code != codeNotFound {
				t.Errorf("%s: a rejected import wrote a key: %+v", c.keyspace, r)
			}
		}

		// With --all, an error in a later keyspace also protects the earlier ones.
		put := func(value string) string { return fmt.Sprintf(`{"verb":"put","key":"a","value":%q}`, value) }
		both := writeFile(t, exportText("first", put("1"))+exportText("small", put("12345")))
		if r := run("import", "--all", both); r.code == codeOK || !strings.Contains(r.stderr, `keyspace small: import: nothing was changed: line 5: key "a"`) {
			t.Errorf("--all: got %+v", r)
		}
		if r := run("get", "first/a"); r.code != codeNotFound {
			t.Errorf("--all wrote the first keyspace: %+v", r)
		}
		both = writeFile(t, exportText("strong~eventual", put("1"))+exportText("first", put("1")))
		if r := run("import", "--all", both); r.code != codeOK || !strings.Contains(r.stderr, "skipped strong~eventual") || !strings.HasPrefix(r.stdout, "first: 1 put") {
			t.Errorf("--all with a read-only keyspace: got %+v", r)
		}
	})
}

// Only the keys that an import would write count against the quota of a strong keyspace.
func TestImportChecksQuota(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		addr := bed.startServer("host-1").http
		run := func(args ...string) result { return bed.meshkv(append(args, "--addr", addr)...) }
		bed.must("keyspace", "create", "app", "--mode", "strong", "--quota", "64KiB", "--addr", addr)
		large := "a=" + strings.Repeat("v", 40<<10) + "\n"
		for _, c := range []struct{ name, text, want string }{
			{"a value that fits", large, "app: 1 put, 0 deleted, 0 equal\n"},
			{"the same value and a small one", large + "b=1\n", "app: 1 put, 0 deleted, 1 equal\n"},
		} {
			if r := run("import", "app", writeFile(t, c.text)); r.code != codeOK || r.stdout != c.want {
				t.Errorf("%s: got %+v, want %q", c.name, r, c.want)
			}
		}
		for name, text := range map[string]string{
			"a new key": strings.Replace(large, "a", "z", 1),
			"a replacement, whose old value stays in the history": strings.ReplaceAll(large, "v", "w"),
		} {
			for _, dry := range []string{"--dry-run=true", "--dry-run=false"} {
				r := run("import", "app", writeFile(t, text+"c=1\n"), dry)
				if r.code == codeOK || !strings.Contains(r.stderr, "nothing was changed") || !strings.Contains(r.stderr, "the quota of app is") {
					t.Errorf("%s, %s: got %+v, want a rejection that names the quota", name, dry, r)
				}
			}
		}
		if r := run("get", "app/c"); r.code != codeNotFound {
			t.Errorf("a rejected import wrote a key: %+v", r)
		}
	})
}

func TestImportOfListingsAndTables(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		addr := bed.startServer("host-1").http
		must := func(args ...string) string { return bed.must(append(args, "--addr", addr)...) }
		must("keyspace", "create", "strong", "--mode", "strong")
		table := writeFile(t, "Host name;IP address\nweb 1;10.0.0.1\ndb 1;\n")
		for _, keyspace := range []string{"eventual", "strong"} {
			r := bed.meshkv("import", keyspace, table, "--columns", "Host name,IP address", "--dry-run", "--addr", addr)
			if want := "line 2: \"web 1\" = \"10.0.0.1\"\nline 3: \"db 1\" = \"\"\n"; r.stderr != want || r.stdout != keyspace+": 2 would be put, 0 deleted, 0 equal\n" {
				t.Errorf("%s, dry run: got %+v, want the preview %q", keyspace, r, want)
			}
			plain := bed.meshkv("import", keyspace, table, "--dry-run", "--addr", addr)
			if r := bed.meshkv("import", keyspace, table, "--columns", "", "--dry-run", "--addr", addr); r.code != plain.code || r.stderr != plain.stderr {
				t.Errorf("with empty --columns: got %+v, want %+v", r, plain)
			}
			must("import", keyspace, table, "--columns", "Host name,IP address")
			listing := writeFile(t, must("ls", keyspace, "-o", "json"))
			if got := must("import", keyspace, listing); got != keyspace+": 0 put, 0 deleted, 2 equal\n" {
				t.Errorf("%s: importing its own listing: %s", keyspace, got)
			}
		}
		if r := bed.meshkv("import", "x", table, "--format", "yaml", "--addr", addr); r.code != codeUsage {
			t.Errorf("an unknown format: %+v", r)
		}
	})
}
