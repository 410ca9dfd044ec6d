package transfer

import (
	"encoding/binary"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/kvfile"
)

// Files and stdin are parsed identically, and errors refer to lines of the original
// file. Package kvfile tests the formats in detail.
func TestImportOfEditedAndForeignFiles(t *testing.T) {
	t.Parallel()
	raw, err := os.ReadFile(writeExport(t, "net",
		newKeyState("a", client.Change{Verb: client.VerbPut, Value: []byte("1")}),
		newKeyState("b", client.Change{Verb: client.VerbSetAdd, Path: []string{"x"}}, client.Change{Verb: client.VerbSetAdd, Path: []string{"y"}}),
		newKeyState("c", client.Change{Verb: client.VerbPut, Value: []byte("3")}),
	))
	if err != nil {
		t.Fatal(err)
	}
	complete := string(raw)
	lines := strings.SplitAfter(complete, "\n")
	swapped := slices.Clone(lines)
	swapped[1], swapped[4] = lines[4], lines[1]
	edited := strings.Replace(complete, `"value":"1"`, `"value":"one"`, 1)
	const all = "a=1 b:x b:y c=3"
	for _, c := range []struct {
		name, text string
		force      bool
		want       string // the parsed keys, or a substring of the error
	}{
		{"untouched", complete, false, all},
		{"line ends of Windows", strings.ReplaceAll(complete, "\n", "\r\n"), false, all},
		{"blank lines at the end", complete + "\n \n\r\n", false, all},
		{"blank lines within", strings.ReplaceAll(complete, "\n", "\n\n"), false, all},
		{"byte order mark", "\ufeff" + complete, false, all},
		{"no last line end", strings.TrimSuffix(complete, "\n"), false, all},
		{"edited", edited, false, `does not match its checksum in line 6; if you edited it, use "meshkv import --force"`},
		{"edited, forced", edited, true, "a=one b:x b:y c=3"},
		{"without its end", strings.Join(lines[:5], ""), false, "after line 5"},
		{"without its end, with blank lines", strings.Join(lines[:5], "\n") + "\n\n", false, "after line 9"},
		{"without its end, forced", strings.Join(lines[:5], ""), true, all},
		{"in another order, forced", strings.Join(swapped, ""), true, all},
		{"plain", `{"key":"a","value":"b"}`, false, "a=b"},
		{"plain, not sorted", "{\"key\":\"b\",\"value\":\"2\"}\n\n{ \"value\" : \"\", \"key\" : \"a\" }\r\n", false, "a= b=2"},
		{"plain, bytes", `{"key":"a","value_b64":"Yg=="}`, false, "a=b"},
		{"saved as UTF-16", utf16Of(binary.LittleEndian, strings.ReplaceAll(complete, "\n", "\r\n")), false, all},
		{"pretty-printed", strings.ReplaceAll(complete, `{"`, "{\n  \""), false, all},
		{"edited to invalid UTF-8", strings.Replace(complete, `"1"`, "\"\xff\"", 1), true, "line 2: invalid UTF-8"},
		{"invalid base64", strings.Replace(complete, `"value":"1"`, `"value_b64":"1"`, 1), true, `line 2: "value_b64" is not valid base64`},
		{"edited to a number", strings.Replace(complete, `"1"`, "1", 1), true, `line 2: "value" cannot be a number`},
		{"edited to null", strings.Replace(complete, `"1"`, "null", 1), true, `line 2: "value" is null`},
		{"plain, twice", "{\"key\":\"a\",\"value\":\"1\"}\n{\"key\":\"b\",\"value\":\"1\"}\n{\"key\":\"a\",\"value\":\"2\"}\n", false, `line 3: duplicate key "a", first set in line 1`},
		{"two types", "{\"key\":\"a\",\"value\":\"1\"}\n{\"verb\":\"set-add\",\"key\":\"a\",\"path\":[\"x\"]}\n", false, `line 2: key "a" is both`},
		{"unknown verb", `{"verb":"pot","key":"a","value":"5"}`, false, `unknown verb "pot"`},
		{"an array in one line", `[{"key":"b","value":5},{"key":"a","value":""},{"key":"b","value":6}]`, false, `line 1: duplicate key "b", first set in line 1`},
		{"a flat object", "{\"b\": 2,\n\"a\": \"\"}", false, "a= b=2"},
		{"consul kv export of PowerShell", utf16Of(binary.LittleEndian, "[{\"key\":\"a\",\"flags\":0,\"value\":\"/wB4\"}]\r\n"), false, "a=\xff\x00x"},
		{".env", "export B=\"x\ny\"\r\nA=1 # one\r\n", false, "A=1 B=x\ny"},
		{"line ends of old Macs", "b=1\ra=2\r", false, "a=2 b=1"},
		{"a long key", "a=1\n" + strings.Repeat("k", 16<<10+1) + "=1\n", false, "line 2: "},
		{"an empty key", "{\"a\":1,\n\"\":2}", false, "line 2: "},
		{"CSV, twice", "key,value\n\na,\"1\n2\"\na,3\n", false, `line 5: duplicate key "a", first set in line 3`},
		{"CSV without a header", "a,x y\nb,x y\n", false, "--columns 1,2"},
		{"empty", "\n\n", true, "it is empty"},
		{"a later format", strings.Replace(complete, "export/1", "export/9", 1), true, "line 1: the export has format meshkv-export/9"},
		{"a later format with a new setting", `{"format":"meshkv-export/9","settings":{"new":1}}`, true, "line 1: the export has format meshkv-export/9"},
		{"an unknown setting", `{"format":"meshkv-export/1","settings":{"new":1}}`, true, "line 1: invalid export header"},
	} {
		for _, in := range inputs(t, c.text) {
			got := ""
			if e, err := new(Client).openImport(in, &ImportOptions{Force: c.force}); err != nil {
				got = err.Error()
			} else {
				var keys []string
				for k, err := range e.sections[0].keys() {
					if err != nil {
						t.Fatal(err)
					}
					for _, p := range k.Changes {
						if p.Verb == client.VerbPut {
							keys = append(keys, k.Key+"="+string(p.Value))
						} else {
							keys = append(keys, k.Key+":"+strings.Join(p.Path, "/"))
						}
					}
				}
				got = strings.Join(keys, " ")
				e.close()
			}
			if got != c.want && (!strings.Contains(got, "nothing was changed") || !strings.Contains(got, c.want)) {
				t.Errorf("%s, from %s: got %s, want %s", c.name, in.Name(), got, c.want)
			}
		}
	}
}

// JSON escapes a control character as six bytes, so an export line can be much longer
// than its value.
func TestImportOfLargestEscapedValue(t *testing.T) {
	t.Parallel()
	value := make([]byte, 3<<19)
	name := writeExport(t, "big", newKeyState("a", client.Change{Verb: client.VerbPut, Value: value}))
	f, err := openSection(name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.f.Close()
	if want := int64(len("a") + len(value)); f.payloadBytes != want {
		t.Errorf("read %d bytes, want %d", f.payloadBytes, want)
	}
	// An export that was saved as UTF-16 or reformatted is converted first.
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	line := strings.Split(string(text), "\n")[1]
	if err := writeRecord(io.Discard, kvfile.Record{Line: 2, Export: []byte(line)}); err != nil {
		t.Error(err)
	}
}

// utf16Of encodes text as UTF-16 with a byte order mark, as Windows tools do.
func utf16Of(order binary.AppendByteOrder, text string) string {
	var b []byte
	for _, unit := range utf16.Encode([]rune("\ufeff" + text)) {
		b = order.AppendUint16(b, unit)
	}
	return string(b)
}
