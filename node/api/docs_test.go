package api

import (
	"encoding/json"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/body"
)

func httpPage(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile("../../docs/reference/http.md")
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// TestErrorsAreDocumented compares the codes of errors, and their statuses, with the table of docs/reference/http.md.
func TestErrorsAreDocumented(t *testing.T) {
	documented := make(map[string]bool)
	for _, row := range regexp.MustCompile(`(?m)^\| ([45]\d\d) \| ([^|]+) \|`).FindAllStringSubmatch(httpPage(t), -1) {
		for _, code := range regexp.MustCompile("`([a-z_]+)`").FindAllStringSubmatch(row[2], -1) {
			documented[row[1]+" "+code[1]] = true
		}
	}
	known := map[string]bool{"401 denied": true, "405 bad_request": true, "426 bad_request": true}
	for _, f := range errorClasses {
		if f.status >= 400 {
			known[strconv.Itoa(f.status)+" "+f.code] = true
		}
	}
	for e := range known {
		if !documented[e] {
			t.Errorf("docs/reference/http.md has no error %s", e)
		}
	}
	for e := range documented {
		if !known[e] {
			t.Errorf("docs/reference/http.md has the error %s, which does not exist", e)
		}
	}
}

// TestNamesAreDocumented compares the tables of docs/reference/http.md that list fields, verbs or events with those that the API knows.
func TestNamesAreDocumented(t *testing.T) {
	var verbs []string
	for v := client.Verb(1); !strings.HasPrefix(v.String(), "verb "); v++ {
		verbs = append(verbs, v.String())
	}
	now, history := time.Now(), []string{
		string(client.HistoryPut), string(client.HistoryReappeared), string(client.HistoryDelete), string(client.HistoryRemoved),
		string(client.HistoryExpired), string(client.HistoryExpiryChanged), string(client.HistoryOwnerFailed), "origin", "version",
	}
	for _, tt := range []struct {
		head  string // heading of the table
		known []string
	}{
		{"verb of a change", verbs},
		{"type of an event", []string{string(client.EventPut), string(client.EventDelete), string(client.EventSynced), string(client.EventResync), string(client.EventHeartbeat)}},
		{"type, or field", slices.Concat(history, fieldsIn(t, client.History{OpsSince: now, Events: []client.HistoryEvent{{
			Version: client.Version{}, Modified: now, Arrived: now, Removes: make([]client.Version, 1), Value: []byte("v"),
		}}}))},
		{"field of a claim", fieldsOf(reflect.TypeFor[claimBody]())},
		{"field of a transaction", fieldsOf(reflect.TypeFor[body.Txn]())},
		{"field", fieldsOf(reflect.TypeFor[client.KeyspaceSettings]())},
	} {
		before, table, _ := strings.Cut(httpPage(t), "\n| "+tt.head+" | ")
		section, _, _ := strings.Cut(table, "\n#")
		section = before[strings.LastIndex(before, "\n#"):] + section
		table, _, _ = strings.Cut(table, "\n\n")
		for _, name := range tt.known {
			if !strings.Contains(section, "`"+name+"`") && !strings.Contains(section, `"`+name+`"`) {
				t.Errorf("%s: docs/reference/http.md does not name %s", tt.head, name)
			}
		}
		for _, row := range strings.Split(table, "\n| ")[1:] {
			first, _, _ := strings.Cut(row, " | ")
			for _, name := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(first, -1) {
				if !slices.Contains(tt.known, name[1]) {
					t.Errorf("%s: docs/reference/http.md names %s, which does not exist", tt.head, name[1])
				}
			}
		}
	}
}

// fieldsIn returns the JSON field names of value.
func fieldsIn(t *testing.T, value any) (names []string) {
	t.Helper()
	text, err := json.Marshal(value)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range regexp.MustCompile(`"([a-z_]+)":`).FindAllStringSubmatch(string(text), -1) {
		names = append(names, m[1])
	}
	return names
}

// fieldsOf returns the JSON field names of a type and the types nested in it. A name
// that ends in _b64 is only an alternative encoding.
func fieldsOf(t reflect.Type) (names []string) {
	for seen, next := map[reflect.Type]bool{}, []reflect.Type{t}; len(next) > 0; next = next[1:] {
		t := next[0]
		for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
			t = t.Elem()
		}
		if t.Kind() != reflect.Struct || seen[t] {
			continue
		}
		seen[t] = true
		for _, f := range reflect.VisibleFields(t) {
			name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			if name != "" && !strings.HasSuffix(name, "_b64") {
				names = append(names, name)
			}
			next = append(next, f.Type)
		}
	}
	return names
}

// TestOpenAPI checks that docs/openapi.yaml, from which docs/reference/http.md is generated, describes exactly the routing table.
func TestOpenAPI(t *testing.T) {
	b, err := os.ReadFile("../../docs/openapi.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var api struct{ Paths map[string]map[string]any }
	if err := yaml.Unmarshal(b, &api); err != nil {
		t.Fatal(err)
	}
	described := make(map[*route]bool)
	variable := regexp.MustCompile(`{\w+}`)
	for path, operations := range api.Paths {
		for method := range operations {
			if method == "parameters" || !strings.HasPrefix(path, "/v1/") { // probes and metrics are not in the routing table
				continue
			}
			c, err := routeOf(strings.ToUpper(method), variable.ReplaceAllString(path, "a"))
			if err != nil {
				t.Errorf("%s %s of docs/openapi.yaml: %v", method, path, err)
			}
			described[c.route] = true
		}
	}
	for i, rt := range routes {
		if !described[&routes[i]] && !strings.HasSuffix(rt.path, "/") { // a trailing slash marks an alias
			t.Errorf("docs/openapi.yaml lacks %s /v1/%s", rt.method, rt.path)
		}
	}
}
