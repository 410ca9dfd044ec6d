package main

import (
	"encoding/binary"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/meshkv/meshkv/client"
)

// The files that people make of an export are read, or refused with the line and the reason.
func TestImportOfFilesAsPeopleLeaveThem(t *testing.T) {
	t.Parallel()
	raw, err := os.ReadFile(exported(t, "net",
		putAgain("a", client.Change{Verb: client.VerbPut, Value: []byte("1")}),
		putAgain("b", client.Change{Verb: client.VerbSetAdd, Path: []string{"x"}}, client.Change{Verb: client.VerbSetAdd, Path: []string{"y"}}),
		putAgain("c", client.Change{Verb: client.VerbPut, Value: []byte("3")}),
	))
	if err != nil {
		t.Fatal(err)
	}
	whole := string(raw)
	lines := strings.SplitAfter(whole, "\n")
	swapped := slices.Clone(lines)
	swapped[1], swapped[4] = lines[4], lines[1]
	edited := strings.Replace(whole, `"value":"1"`, `"value":"one"`, 1)
	const all = "a=1 b:x b:y c=3"
	for _, c := range []struct {
		name, text string
		force      bool
		want       string // the keys, or what the error says
	}{
		{"untouched", whole, false, all},
		{"line ends of Windows", strings.ReplaceAll(whole, "\n", "\r\n"), false, all},
		{"blank lines at the end", whole + "\n \n\r\n", false, all},
		{"blank lines within", strings.ReplaceAll(whole, "\n", "\n\n"), false, all},
		{"byte order mark", "\ufeff" + whole, false, all},
		{"no last line end", strings.TrimSuffix(whole, "\n"), false, all},
		{"edited", edited, false, "it was changed: its lines do not have the checksum of line 6; 'meshkv import --force'"},
		{"edited, forced", edited, true, "a=one b:x b:y c=3"},
		{"without its end", strings.Join(lines[:5], ""), false, "behind line 5"},
		{"without its end, with blank lines", strings.Join(lines[:5], "\n") + "\n\n", false, "behind line 9"},
		{"without its end, forced", strings.Join(lines[:5], ""), true, all},
		{"in another order, forced", strings.Join(swapped, ""), true, all},
		{"plain", `{"key":"a","value":"b"}`, false, "a=b"},
		{"plain, not sorted", "{\"key\":\"b\",\"value\":\"2\"}\n\n{ \"value\" : \"\", \"key\" : \"a\" }\r\n", false, "a= b=2"},
		{"plain, bytes", `{"key":"a","value_b64":"Yg=="}`, false, "a=b"},
		{"plain, bytes as they are", "{\"key\":\"a\",\"value\":\"\xff\"}", true, "line 1 is not UTF-8"},
		{"plain, twice", "{\"key\":\"a\",\"value\":\"1\"}\n{\"key\":\"b\",\"value\":\"1\"}\n{\"key\":\"a\",\"value\":\"2\"}\n", false, "line 3: it says again what line 1"},
		{"two types", "{\"key\":\"a\",\"value\":\"1\"}\n{\"verb\":\"set-add\",\"key\":\"a\",\"path\":[\"x\"]}\n", false, "line 2: the key is a"},
		{"no value", "\n{\"key\":\"a\"}", false, `line 2 has no "value"`},
		{"no key", `{"value":"a"}`, false, "line 1: "},
		{"a number", `{"key":"a","value":5}`, false, `line 1: "value" cannot be a number: it is text, in "quotation marks"`},
		{"unknown field", `{"key":"a","valeu":"5"}`, false, `line 1 is no change as an export has it: unknown field "valeu"`},
		{"unknown verb", `{"verb":"pot","key":"a","value":"5"}`, false, `there is no verb "pot"`},
		{"a list", `[{"key":"a","value":"5"}, {"key":"b","value":"6"}]`, false, "a=5 b=6"},
		{"a list over lines", "[\n{\"key\":\"a\",\n\"value\":\"5\"}\n]", false, "a=5"},
		{"a mistake in a list", "[\n{\"key\":\"a\",\n\"value\":\"5\"},\n\n{\"key\":\"b\"}]", false, `line 5 has no "value"`},
		{"a list, cut off", "[{\"key\":\"a\",\"value\":\"5\"},", false, "it was cut off"},
		{"a list of words", "[\n\"a\"]", false, "line 2 is no change"},
		{"consul kv export", "[\n\t{\n\t\t\"key\": \"b/\",\n\t\t\"flags\": 0,\n\t\t\"value\": \"\"\n\t},\n\t{\"key\": \"a\", \"flags\": 42, \"value\": \"/wB4\"}\n]\n", false, "a=\xff\x00x b/="},
		{"consul kv export, cut off", `[{"key":"a","flags":0,"value":"OA=="},`, true, "it was cut off"},
		{"consul kv export, edited", `[{"key":"a","flags":0,"value":"OA=="},{"key":"b","flags":0,"value":"8"}]`, true, "illegal base64"},
		{"consul kv export and others", `[{"key":"a","flags":0,"value":"OA=="},{"key":"b","value":"OA=="}]`, true, "entry 2 has no flags"},
		{"null", `{"key":"a","value":null}`, false, `line 1: "value" is null`},
		{"the word null", `{"key":"a","value":"null"}`, false, "a=null"},
		{"two in a line", `{"key":"a","value":"5"}{"key":"b","value":"5"}`, false, "line 1: something follows"},
		{"UTF-16", utf16Of(binary.LittleEndian, `{"key":"ä","value":"𝄞"}`), false, "ä=𝄞"},
		{"consul kv export of PowerShell", utf16Of(binary.LittleEndian, "[{\"key\":\"a\",\"flags\":0,\"value\":\"OA==\"}]\r\n"), false, "a=8"},
		{"consul kv export with a byte order mark", "\ufeff[{\"key\":\"a\",\"flags\":0,\"value\":\"OA==\"}]", false, "a=8"},
		{"KEY VALUE", "# of the mesh\nb  two words \r\n\r\na\t1=2\r\n", false, "a=1=2 b=two words"},
		{"KEY=VALUE", "b = two words\na=\nc=x y", false, "a= b=two words c=x y"},
		{"line ends of old Macs", "b=1\ra=2\r", false, "a=2 b=1"},
		{"YAML", "# of the mesh\nname: x\n", false, "line 2 looks like YAML: write KEY=VALUE"},
		{"YAML with a list", "---\nnames:\n  - x\n", false, "line 1 looks like YAML"},
		{"a colon in a key", "a:=1\nb:c=2\n", false, "a:=1 b:c=2"},
		{"both forms", "a=1\n\nb 2\n", false, "line 3 is KEY VALUE, and line 1 is KEY=VALUE"},
		{"a key alone", "a 1\nb\n", false, "line 2 has a key alone"},
		{"quoted values", "a=1\nb=\"2\"\n", false, "line 2 has its value in quotation marks"},
		{"KEY=VALUE, twice", "a=1\n\nb=1\na=2\n", false, "line 4: it says again what line 1"},
		{"text and JSON", "a=1\n{\"key\":\"b\",\"value\":\"1\"}\n", false, "line 2 is JSON"},
		{"a long key", "a=1\n" + strings.Repeat("k", 1025) + "=1\n", false, "line 2: "},
		{"Latin-1", "a=1\nb=\xfc\n", false, "line 2 is not UTF-8"},
		{"CSV", "key,value\nb,\"two\nlines, and \"\"marks\"\"\"\na,\n", false, "a= b=two\nlines, and \"marks\""},
		{"CSV of a German Excel", "\ufeffNr.;Key;Value;\r\n;b;1,5;\r\n;;;\r\n;a;2;\r\n", false, "a=2 b=1,5"},
		{"Unicode text of Excel", utf16Of(binary.LittleEndian, "Key\tValue\r\na\tä\r\n"), false, "a=ä"},
		{"a table with tabs and empty cells", "note\tkey\tvalue\texpires\n\ta\t\t2130-01-01T00:00:00Z\nx\tb\t 1\t\n", false, "a= b= 1"},
		{"CSV, UTF-16 of the other order", utf16Of(binary.BigEndian, "value,key\n1,a\n"), false, "a=1"},
		{"CSV with a title and a separator", "sep=;\nHosts of March\n\nkey;value\na;1\n", false, "a=1"},
		{"CSV with another column, and spaces", "key, value, note\na, 1,\nb,\" 2\",x\n", false, "a=1 b= 2"},
		{"CSV with too many cells", "key,value\na,1,5\n", false, `line 2: "5" has no column`},
		{"CSV without a key", "key,value\na,1\n,2\n", false, "line 3: it has no key"},
		{"CSV with a loose mark", "key,value\na,1\nb,5\" pipe\n", false, "line 3: bare"},
		{"CSV, twice", "key,value\n\na,\"1\n2\"\na,3\n", false, "line 5: it says again what line 3"},
		{"CSV with a time", "key,value,expires\na,1,tomorrow\n", false, `line 2: "tomorrow" is no time`},
		{"CSV without a header", "a,1\nb,2\n", false, "a table begins with the line key,value"},
		{"empty", "\n\n", true, "it is empty"},
		{"a later format", strings.Replace(whole, "export/1", "export/9", 1), true, "line 1: its format is meshkv-export/9"},
	} {
		for _, stdin := range []bool{false, true} {
			a, name := newApp(nil, io.Discard, io.Discard, nil), "-"
			if a.stdin = strings.NewReader(c.text); !stdin {
				name = writeFile(t, c.text)
			}
			got := ""
			if e, err := a.openExports(name, c.force); err != nil {
				got = err.Error()
			} else {
				var keys []string
				for k, err := range e.parts[0].keys() {
					if err != nil {
						t.Fatal(err)
					}
					for _, p := range k.parts {
						if p.Verb == client.VerbPut {
							keys = append(keys, k.key+"="+string(p.Value))
						} else {
							keys = append(keys, k.key+":"+strings.Join(p.Path, "/"))
						}
					}
				}
				got = strings.Join(keys, " ")
				e.close()
			}
			if got != c.want && (!strings.Contains(got, "nothing was changed") || !strings.Contains(got, c.want)) {
				t.Errorf("%s, stdin %v: got %s, want %s", c.name, stdin, got, c.want)
			}
		}
	}
}

// utf16Of is text as Windows saves it.
func utf16Of(order binary.AppendByteOrder, text string) string {
	var b []byte
	for _, unit := range utf16.Encode([]rune("\ufeff" + text)) {
		b = order.AppendUint16(b, unit)
	}
	return string(b)
}

// All keyspaces of a node come out as one file, and are put again at another node as they were.
func TestExportOfAllKeyspaces(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		old, fresh := bed.startServer("host-1"), bed.startServer("host-2")
		bed.must("keyspace", "create", "locks", "--mode", "strong", "--addr", old.http)
		bed.must("put", "locks/a", "1", "--addr", old.http)
		bed.must("put", "net/a", "2", "--addr", old.http)
		bed.must("put", "net/mine", "3", "--ephemeral", "--addr", old.http)
		bed.must("put", "zone/a", "4", "--addr", old.http)
		bed.must("keyspace", "set", "net", "--max-value", "4KiB", "--addr", old.http)
		file := writeFile(t, bed.must("export", "--all", "--addr", old.http))

		if r := bed.meshkv("import", "--all", file, "--dry-run", "--addr", fresh.http); r.code != 0 || !strings.Contains(r.stdout, "locks: would be 1 put") {
			t.Errorf("dry run: %+v", r)
		}
		if got := bed.must("import", "--all", file, "--addr", fresh.http); got != "locks: 1 put, 0 deleted, 0 equal\nnet: 1 put, 0 deleted, 0 equal\nzone: 1 put, 0 deleted, 0 equal\n" {
			t.Errorf("import: %s", got)
		}
		if got := bed.must("import", "--all", file, "-o", "raw", "--addr", fresh.http); got != "0\n0\n0\n" {
			t.Errorf("again: %s", got)
		}
		if got := bed.must("keyspace", "ls", "-o", "json", "--addr", fresh.http); !strings.Contains(got, `"name":"locks","mode":"strong"`) || !strings.Contains(got, `"max_value":4096`) {
			t.Errorf("keyspaces: %s", got)
		}
		if got := bed.must("import", "zone", file, "--addr", fresh.http); got != "zone: 0 put, 0 deleted, 1 equal\n" {
			t.Errorf("one of them: %s", got)
		}
		if r := bed.meshkv("import", "copy", file, "--addr", fresh.http); r.code != codeUsage || !strings.Contains(r.stderr, "3 keyspaces, and copy is none") {
			t.Errorf("one that the file has not: %+v", r)
		}
	})
}
