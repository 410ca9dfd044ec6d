package kvfile

import (
	"encoding/binary"
	"fmt"
	"strings"
	"testing"
	"time"
	"unicode/utf16"
)

// read returns the records as "KEY=VALUE|KEY=VALUE", or "error: " and the error.
func read(text string, o Options) (result string, notes []string) {
	var records []string
	notes, err := Read(strings.NewReader(text), o, func(r Record) error {
		s := r.Key + "=" + string(r.Value) + string(r.Export)
		if !r.Expires.IsZero() {
			s += "@" + r.Expires.UTC().Format(time.RFC3339)
		}
		if r.Flags != 0 {
			s += fmt.Sprint("#", r.Flags)
		}
		records = append(records, s)
		return nil
	})
	if err != nil {
		return "error: " + err.Error(), notes
	}
	return strings.Join(records, "|"), notes
}

func encodeUTF16(order binary.AppendByteOrder, text string) string {
	var b []byte
	for _, unit := range utf16.Encode([]rune(byteOrderMark + text)) {
		b = order.AppendUint16(b, unit)
	}
	return string(b)
}

func columns(names ...string) Options { return Options{Columns: names} }

const listed = `{"key":"a","value":"MQ==","version":"1f-2","origin":"n1","modified":"2026-01-01T00:00:00Z"}` + "\n"

var accepted = []struct {
	name, text string
	options    Options
	want, note string
}{
	{name: "assignments", text: "# hosts\nb = two words \n\na=\nc=x=y\nd:e=#fff\n", want: "b=two words|a=|c=x=y|d:e=#fff"},
	{name: "export", text: "export HOST=db1\n", want: "HOST=db1"},
	{name: "a key named export", text: "export=1\nexport  PORT = 2\n", want: "export=1|PORT=2"},
	{name: "inline comment", text: "PORT=5432 # default\nURL=http://x/#a\nE= # none\n", want: "PORT=5432|URL=http://x/#a|E=", note: "line 1 and 1 more: dropped the comment"},
	{name: "quotes", text: `A="Zurich # office" # x` + "\n" + `B='a\n${C}"'` + "\n" + `C="a\n\"b\" \\n \${D}"`, want: "A=Zurich # office|B=a\\n${C}\"|C=a\n\"b\" \\n ${D}"},
	{name: "multi-line value", text: "CERT=\"one\n\n# two\nYg==\"\nB=2\n", want: "CERT=one\n\n# two\nYg==|B=2"},
	{name: "dollar signs", text: "HASH=$2a$10$abc\n", want: "HASH=$2a$10$abc"},
	{name: "a value like a header", text: "A=1\nCOLUMNS=id,key,value\nB=2,3,4\n", want: "A=1|COLUMNS=id,key,value|B=2,3,4"},
	{name: "explicit env", text: "A=${B} #x\na,b=\"C:\\Users\"\n", options: Options{Format: Env}, want: `A=${B}|a,b=C:\Users`},
	{name: "explicit plain", text: "A=\"x\" # y\n", options: Options{Format: Plain}, want: `A="x" # y`},
	{name: "KEY VALUE", text: "# hosts\nb  two words \na 1\n", want: "b=two words|a=1", note: "KEY VALUE"},
	{name: "explicit KEY VALUE", text: "a\t1=2\nb 1,2\n", options: Options{Format: Plain}, want: "a=1=2|b=1,2"},

	// Version 0.2.0 read these files the same way.
	{name: "unquoted variable", text: "LOG=${name}.log\n", want: "LOG=${name}.log", note: "line 1: the value is stored as written"},
	{name: "Windows directories", text: "A=C:\\\nB=D:\\My files\\\nC=\\\\host\\share\\\n", want: `A=C:\|B=D:\My files\|C=\\host\share\`},
	{name: "delimiter in a later key", text: "a=1\nb,c=2\n", want: "a=1|b,c=2"},
	{name: "KEY tab VALUE", text: "web\t10.0.0.1\ndns\t\ta,b\n", want: "web=10.0.0.1|dns=a,b", note: "KEY VALUE"},
	{name: "KEY JSON", text: "a {\"ip\": \"x\",  \"port\": 1}\nb [1,2]\n", want: `a={"ip": "x",  "port": 1}|b=[1,2]`, note: "KEY VALUE"},
	{name: "KEY URL", text: "a http://x/?y=1\n", want: "a=http://x/?y=1", note: "KEY VALUE"},
	{name: "KEY base64", text: "a c2l4dGVlbiBieXRlcyEhIQ==\n", want: "a=c2l4dGVlbiBieXRlcyEhIQ==", note: "KEY VALUE"},
	{name: "separators in a few values", text: "a say \"hi\"\nb x,y\nc x=y\n", want: `a=say "hi"|b=x,y|c=x=y`, note: "KEY VALUE"},
	{name: "KEY list", text: "web 10.0.0.1,10.0.0.2\ndb 10.0.0.3,10.0.0.4\n", want: "web=10.0.0.1,10.0.0.2|db=10.0.0.3,10.0.0.4", note: "KEY VALUE"},
	{name: "KEY sentence", text: "greeting hello, world\n", want: "greeting=hello, world", note: "KEY VALUE"},
	{name: "KEY with two spaces", text: "nightly 0 3 * * *  backup\n", want: "nightly=0 3 * * *  backup", note: "KEY VALUE"},
	{name: "KEY options", text: "db host=a;port=1\nlog a | b\n", want: "db=host=a;port=1|log=a | b", note: "KEY VALUE"},
	{name: "KEY tab word", text: "name\tAlice\ncity\tZurich\n", want: "name=Alice|city=Zurich", note: "KEY VALUE"},
	{name: "KEY with punctuation", text: "key 5\" pipe\nb dark #333\nc \"x\" y\nd,e 1\n", want: `key=5" pipe|b=dark #333|c="x" y|d,e=1`, note: "KEY VALUE"},
	{name: "command line", text: "CMD=\"/opt/my app\" -v\nOP==1\n", want: `CMD="/opt/my app" -v|OP==1`},
	{name: "unused base64 field", text: `{"key":"a","key_b64":"","value":"","value_b64":"Yg=="}`, want: "a=b"},

	{name: "CSV", text: "key,value\nb,\"two\nlines, \"\"x\"\"\"\na,\n", want: "b=two\nlines, \"x\"|a="},
	{name: "semicolons", text: "Nr.;Key;Value;\n1;b;1,5;\n;;;\n2;a;2;\n", want: "b=1,5|a=2", note: `skipped columns: "nr."`},
	{name: "tabs", text: "note\tkey\tvalue\n\ta\t\nx\tb\t 1\n", want: "a=|b= 1", note: "skipped columns"},
	{name: "title", text: "sep=;\nHosts of March\n\nvalue;key\n1;a\n", want: "a=1", note: "header is in line 4"},
	{name: "padded cells", text: "key, value\na, 1 \n", want: "a=1 ", note: "line 2: the value ends with a space"},
	{name: "row index", text: ",key,value\n0,a,1\n", want: "a=1"},
	{name: "repeated header", text: "key,value\na,1\n\ufeffkey,value\nb,2\n", want: "a=1|b=2", note: "line 3: skipped a repeated header"},
	{name: "named columns", text: "\"Host\nname\",IP address\nweb 1,10.0.0.1\n", options: columns("host name", "IP address"), want: "web 1=10.0.0.1"},
	{name: "no header", text: "1, 2\nhost-1,Zurich office\n", options: columns("1", "2"), want: "1=2|host-1=Zurich office"},
	{name: "no header, delimiter", text: "1,5;a\n", options: Options{Columns: []string{"2", "1"}, Delimiter: ";"}, want: "a=1,5"},
	{name: "no header, hint", text: "sep=;\na;1,5\n", options: columns("1", "2"), want: "a=1,5"},

	{name: "JSON lines", text: "{\"key\":\"a\",\"value\":\"1\"}\n\n{\n\"Value\": \"\",\n\"Key\": \"b\", \"expires\": null\n}", want: "a=1|b="},
	{name: "JSON array", text: `[{"key":1,"value":1.50},{"key":"b","value":true},{"key":"c","value":{"x": [1]}}]`, want: `1=1.50|b=true|c={"x":[1]}`},
	{name: "base64", text: `{"key_b64":"/w==","value_b64":"Yg=="}`, want: "\xff=b"},
	{name: "JSON expiry", text: `{"key":"a","value":"1","expires":"2030-01-02 12:00:00Z"}`, want: "a=1@2030-01-02T12:00:00Z"},
	{name: "flat object", text: "{\n\"a\": \"x\",\n\"A\": 12345678901234567890,\n\"format\": false\n}\n", want: "a=x|A=12345678901234567890|format=false"},
	{name: "explicit object", text: `{"key":"a","b":{"c": 1}}`, options: Options{Format: Object}, want: `key=a|b={"c":1}`},
	{name: "selected fields", text: `[{"name":"a","ip":"1","x":2}]`, options: columns("name", "ip"), want: "a=1", note: `skipped fields: "x"`},
	{name: "export line", text: `{"verb": "set-add", "key": "a", "path": ["x"]}`, want: `={"verb":"set-add","key":"a","path":["x"]}`},
	{name: "Consul", text: `[{"key":"b/","flags":0,"value":""},{"key":"a","flags":42,"value":"/wB4"}]`, want: "b/=|a=\xff\x00x#42", note: "consul kv export"},
	{name: "ls", text: listed + `{"key":"b","version":"3","modified":"x"}` + "\n" + `{"key":"c","version":"4","modified":"x","ephemeral":true}`, want: "a=1|b=", note: "line 3: skipped a key"},
}

// Every accepted file reads the same in each encoding and with each line ending.
func TestAcceptedFiles(t *testing.T) {
	for _, c := range accepted {
		crlf := strings.ReplaceAll(c.text, "\n", "\r\n")
		for variant, text := range map[string]string{
			"as is": c.text, "BOM": byteOrderMark + c.text, "CRLF": crlf, "trailing blank lines": c.text + "\n \n",
			"UTF-16LE": encodeUTF16(binary.LittleEndian, crlf), "UTF-16BE": encodeUTF16(binary.BigEndian, c.text),
		} {
			got, notes := read(text, c.options)
			if got != c.want || !strings.Contains(strings.Join(notes, "\n"), c.note) || c.note == "" && len(notes) > 0 {
				t.Errorf("%s, %s: got %q with notes %q, want %q with note %q", c.name, variant, got, notes, c.want, c.note)
			}
		}
	}
}

func TestRejectedFiles(t *testing.T) {
	for _, c := range []struct {
		text    string
		options Options
		line    int
		want    string
	}{
		{text: `[{"key":"a","flags":-1,"value":""}]`, line: 1, want: "flags are not an unsigned"},
		{text: "host-1,Zurich office\n", line: 1, want: "--columns 1,2"},
		{text: "host-1, 10.0.0.1\n", line: 1, want: "--columns 1,2"},
		{text: "Host name,IP address\nweb 1,10.0.0.1\n", line: 1, want: "--columns NAME,NAME"},
		{text: "Host\tIP\nweb\t10.0.0.1\n", line: 1, want: "looks like a table"},
		{text: "My hosts\nweb 1;10.0.0.1\nweb 2;10.0.0.2\n", line: 2, want: "looks like a table"},
		{text: "a,Yg==\n", line: 1, want: "looks like a table"},
		{text: "KEY  VALUE  ORIGIN\na    1      n1\n", line: 1, want: "ls -o json"},
		{text: "web 1\t10.0.0.1\ndb 2\t10.0.0.2\n", line: 1, want: "looks like a table"},
		{text: "web\t1\tZurich\n", line: 1, want: "looks like a table"},
		{text: "web 1,10.0.0.1\nweb 2,10.0.0.2\nTotal 2\n", line: 1, want: "looks like a table"},
		{text: "a 1\nb 2\nc = 3\n", line: 3, want: "--format plain"},
		{text: "a \"1\"\n", line: 1, want: "--format plain"},
		{text: "web 1,\"first line\nsecond line\nthird line\"\n", line: 1, want: "--format plain"},
		{text: "set A=1\n", line: 1, want: "--format plain"},
		{text: "web 10.0.0.1 # the proxy\n", line: 1, want: "--format plain"},
		{text: "a 1\nb\n", line: 2, want: `"b" has no value`},
		{text: "# c\nurl: http://x?a=b\n", line: 2, want: "YAML"},
		{text: "\n[db]\nhost=x\n", line: 2, want: "INI"},
		{text: "a=1\n[db]\nhost=x\n", line: 2, want: "INI"},
		{text: "<?xml version=\"1.0\"?>\n", line: 1, want: "XML"},
		{text: "{\n", line: 1, want: "truncated"},
		{text: "```json\n{}\n```\n", line: 1, want: "Markdown"},
		{text: "a=1\n\nb 2\n", line: 3, want: "expected KEY=VALUE"},
		{text: "a=1\nb 2\n", options: Options{Format: Plain}, line: 2, want: "one form"},
		{text: "a=\"x\ny\"\nb=\"2\n", line: 3, want: "no closing"},
		{text: "a=\"1\nb=\"2\"\n", line: 1, want: "text follows"},
		{text: "CERT=line one\nYg==\n", line: 2, want: "multi-line"},
		{text: "title=Issue #5\n", line: 1, want: "starts a comment"},
		{text: `a={"x": "b # c"}`, line: 1, want: "starts a comment"},
		{text: `a="C:\new\table"`, line: 1, want: "backslashes"},
		{text: "a=1 \\\n b=2\n", line: 1, want: "continuation"},
		{text: "URL=\"http://${HOST}/\"\n", line: 1, want: "not expanded"},
		{text: "HOST=x\nURL=\"http://$HOST/\"\n", line: 2, want: "not expanded"},

		{text: "key,value\na,1,5\n", line: 2, want: `"5" is not in any column`},
		{text: "key,value\na,\"1\n2\"\n,2\n", line: 4, want: "key is empty"},
		{text: "key,value\na,1\nb,5\" pipe\n", line: 3, want: "double each quote"},
		{text: "key,value\na\n", line: 2, want: "no value"},
		{text: "key,value\na ,1\n", line: 2, want: "white space"},
		{text: "key,value\n# old, unused\n", line: 2, want: "comment"},
		{text: "key,value,Value\n", line: 1, want: "two columns"},
		{text: "key,value,expires\na,1,01/02/2030\n", line: 2, want: "invalid expiry time"},
		{text: "key,value,expires\na,1,2030-01-02 12:00\n", line: 2, want: "no time zone"},
		{text: "a;1,5\n", options: columns("1", "2"), line: 1, want: "--delimiter"},
		{text: "a,1\nb,1,5\n", options: columns("1", "2"), line: 2, want: "not in any column"},
		{text: "name,ip\n", options: columns("name", "addr"), line: 1, want: "found no header"},

		{text: "\n{\"key\":\"a\"}", line: 2, want: `no "value"`},
		{text: `{"key":"a","value":null}`, line: 1, want: "null"},
		{text: `{"key":"a","valeu":"5"}`, line: 1, want: `unknown field "valeu"`},
		{text: `{"key":"a","value":"1","value":"2"}`, line: 1, want: "twice"},
		{text: `{"key":"a","value":"1","value_b64":"Yg=="}`, line: 1, want: "both"},
		{text: `{"key":"a","value":"\udc80"}`, line: 1, want: "surrogate"},
		{text: "{\"key\":\"a\",\"value\":\"\xff\"}", line: 1, want: "invalid UTF-8"},
		{text: "{\"name\":\"a\"}\n{\"name\":\"b\"}\n", line: 1, want: "--columns"},
		{text: "{\n\"a\":1,\n\"b\":{}}", line: 3, want: "nested"},
		{text: "[\n\"a\"]", line: 2, want: "expected an object"},
		{text: "[{\"key\":\"a\",\"value\":1},\n{\"key\":\"b\",\n\"value\":2,\n}]", line: 4, want: "invalid JSON"},
		{text: "[{\"key\":\"a\",\"value\":1}\n\n{\"key\":\"b\",\"value\":2}]", line: 3, want: "invalid JSON"},
		{text: `[{"key":"a","value":"5"},`, line: 1, want: "truncated"},
		{text: "[{\"key\":\"a\",\"value\":1}]\n[{\"key\":\"b\",\"value\":2}]", line: 2, want: "after the end"},
		{text: `[{"key":"b","flags":0,"value":"8"}]`, line: 1, want: "not base64"},
		{text: listed + `{"key":"b","value":"OA=="}`, line: 2, want: "mixes"},
		{text: `{"key":"s","type":"set","version":"1","modified":"x"}`, line: 1, want: "meshkv export"},

		{text: "a=1\nb=\xfc\n", line: 2, want: "save the file as UTF-8"},
		{text: "a\x00=\x001\x00", line: 1, want: "UTF-16 without"},
		{text: "{\x00\"\x00", line: 1, want: "UTF-16 without"},
		{text: "\xff\xfea\x00\n\x00\x00\xd8a\x00", line: 2, want: "invalid or truncated UTF-16"},
		{text: "\x1f\x8b\x08", want: "compressed"},
		{text: "PK\x03\x04", want: "spreadsheet"},
		{options: Options{Format: "yaml"}, want: "unknown --format"},
		{options: columns("a"), want: "--columns needs"},
		{options: columns("1", "1"), want: "twice"},
		{options: Options{Delimiter: "ab"}, want: "invalid --delimiter"},
	} {
		prefix := "error: "
		if c.line > 0 {
			prefix += fmt.Sprintf("line %d: ", c.line)
		}
		if got, _ := read(c.text, c.options); !strings.HasPrefix(got, prefix) || !strings.Contains(got, c.want) {
			t.Errorf("%q: got %q, want %q with %q", c.text, got, prefix, c.want)
		}
	}
}

func TestExpiryTimes(t *testing.T) {
	want := time.Date(2030, 1, 2, 12, 0, 0, 0, time.UTC)
	for _, text := range []string{
		"2030-01-02T12:00:00Z", "2030-01-02 12:00:00Z", "2030-01-02t12:00:00.000z", "2030-01-02 12:00 UTC", " 2030-01-02 13:00:00+01 ",
		"2030-01-02 13:00:00 +0100", "2030-01-02T07:00:00-05:00", "2030-01-02 12:00:00 +0000 UTC",
	} {
		if got, err := parseTime(text); err != nil || !got.Equal(want) {
			t.Errorf("%q: got %v, %v", text, got, err)
		}
	}
}

// No input causes a panic, or a record without a line number.
func FuzzRead(f *testing.F) {
	for _, c := range accepted {
		f.Add(c.text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		for _, o := range []Options{{}, {Format: Env}, {Format: Plain}, {Format: Object}, columns("1", "2"), columns("a", "b", "c")} {
			_, _ = Read(strings.NewReader(text), o, func(r Record) error {
				if r.Line < 1 {
					t.Errorf("%+v: got a record in line %d", o, r.Line)
				}
				return nil
			})
		}
	})
}
