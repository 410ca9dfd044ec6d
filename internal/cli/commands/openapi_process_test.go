//go:build integration

package commands

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"go.yaml.in/yaml/v3"
)

// The curl examples in docs/openapi.yaml work as written, in order, and their requests and responses match the schemas.
func TestCurlLines(t *testing.T) {
	curl, err := exec.LookPath("curl")
	if err != nil {
		t.Skip("SKIPPED, NOT TESTED: there is no curl")
	}
	t.Parallel()
	b, err := os.ReadFile("../../../docs/openapi.yaml")
	if err != nil {
		t.Fatal(err)
	}
	lines := regexp.MustCompile(`(?m)source: (?:>-\n +)?(curl .*)$`).FindAllStringSubmatch(string(b), -1)
	if len(lines) < 60 {
		t.Fatalf("got %d lines, want at least 60", len(lines))
	}
	a := startAgentProcess(t, "host-1", "--server", "--bootstrap-servers", "host-1")
	must(t, "keyspace", "create", "locks", "--mode", "strong", "--voters", "1", "--timeout", "60s", "--addr", a.API)
	elsewhere := regexp.MustCompile(`host-4|/recover|/leave|/safe-to-stop|/clients|/join-tokens|/authority/`) // these examples need more nodes, or a secured node
	api := readOpenAPI(t, b)
	session, token := "", ""
	for _, l := range lines {
		if elsewhere.MatchString(l[1]) {
			continue
		}
		line := strings.NewReplacer("localhost:7951", a.API, "SESSION", session, "TOKEN", token).Replace(l[1])
		// A watch with a timeout also exits with code 0.
		out, err := exec.Command("sh", "-c", curl+" -sS --fail-with-body --max-time 30"+strings.TrimPrefix(line, "curl")).Output()
		if err != nil {
			t.Errorf("%s: %v\n%s", line, err, out)
		}
		api.check(t, l[1], line, out)
		var answer struct {
			ID    string
			Token json.Number
		}
		if json.Unmarshal(out, &answer) == nil { // fails for the responses to writes, whose tokens are strings
			if answer.ID != "" {
				session = answer.ID
			}
			if answer.Token != "" {
				token = answer.Token.String()
			}
		}
	}
}

// An openAPI validates bodies against the schemas of docs/openapi.yaml.
type openAPI struct {
	compiler   *jsonschema.Compiler
	operations map[string]string // JSON pointers, by the operation's curl example
}

func readOpenAPI(t *testing.T, text []byte) openAPI {
	api := openAPI{jsonschema.NewCompiler(), make(map[string]string)}
	var doc any
	if err := yaml.Unmarshal(text, &doc); err != nil {
		t.Fatal(err)
	}
	var walk func(v any, pointer string)
	walk = func(v any, pointer string) {
		object, _ := v.(map[string]any)
		for name, child := range object {
			walk(child, pointer+"/"+strings.ReplaceAll(name, "/", "~1"))
		}
		if object["properties"] != nil {
			object["additionalProperties"] = false // clients must tolerate new fields, but this version has no others
		}
		if samples, ok := object["x-codeSamples"].([]any); ok {
			api.operations[samples[0].(map[string]any)["source"].(string)] = pointer
		}
	}
	walk(doc, "")
	if err := api.compiler.AddResource("api.json", doc); err != nil {
		t.Fatal(err)
	}
	return api
}

// check validates the bodies of an example, which was run as the given command.
func (api openAPI) check(t *testing.T, example, command string, response []byte) {
	t.Helper()
	validate := func(body []byte, in string) {
		var errs []error
		for _, media := range []string{"json", "x-ndjson"} {
			schema, err := api.compiler.Compile(fmt.Sprintf("api.json#%s/%s/content/application~1%s/schema", api.operations[example], in, media))
			if errs = append(errs, err); err != nil {
				continue
			}
			for line := range bytes.Lines(body) {
				value, err := jsonschema.UnmarshalJSON(bytes.NewReader(line))
				if err == nil {
					err = schema.Validate(value)
				}
				if err != nil {
					t.Errorf("%s: %s: %v\n%s", example, in, err, line)
				}
			}
			return
		}
		t.Errorf("%s: %s has no schema: %v", example, in, errs)
	}
	if m := regexp.MustCompile(`-d '({.+})'`).FindStringSubmatch(command); m != nil {
		validate([]byte(m[1]), "requestBody")
	}
	if bytes.HasPrefix(response, []byte("{")) {
		validate(response, "responses/200")
	}
}
