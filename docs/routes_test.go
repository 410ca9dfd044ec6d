package docs_test

import (
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/meshkv/meshkv/internal/testutil/reference"
)

// An openAPI holds the parts of docs/openapi.yaml that docs/reference/http.md shows.
type openAPI struct {
	Paths      map[string]struct{ Get, Head, Put, Post, Delete *operation }
	Components struct{ Parameters map[string]parameter }
}

type operation struct {
	Summary, Description string
	Tags                 []string
	Parameters           []parameter
}

type parameter struct {
	Ref                   string `yaml:"$ref"`
	Name, In, Description string
}

// TestRoutesReference generates the requests and parameters of docs/reference/http.md from docs/openapi.yaml, one section per tag.
// A parameter that several sections use is described once, in a section of its own.
// Package api compares that file with the routing table.
func TestRoutesReference(t *testing.T) {
	enterRoot(t)
	text, err := os.ReadFile("docs/openapi.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var api openAPI
	if err := yaml.Unmarshal(text, &api); err != nil {
		t.Fatal(err)
	}
	requests, parameters := make(map[string][][]string), make(map[string][][]string) // table rows by tag
	for _, route := range slices.Sorted(maps.Keys(api.Paths)) {
		item := api.Paths[route]
		for i, op := range []*operation{item.Get, item.Head, item.Put, item.Post, item.Delete} {
			if op == nil {
				continue
			}
			request := []string{"GET", "HEAD", "PUT", "POST", "DELETE"}[i] + " " + route
			if len(op.Tags) != 1 {
				t.Fatalf("docs/openapi.yaml: %s needs one tag, which selects its section of docs/reference/http.md", request)
			}
			tag := op.Tags[0]
			var names []string
			for _, p := range op.Parameters {
				if p.Ref != "" {
					p = api.Components.Parameters[path.Base(p.Ref)]
				}
				if p.In == "query" {
					names = append(names, "`"+p.Name+"`")
					parameters[tag] = append(parameters[tag], []string{"`" + p.Name + "`", p.Description})
				}
			}
			description := strings.TrimSpace("**" + op.Summary + ".** " + op.Description)
			requests[tag] = append(requests[tag], []string{"`" + request + "`", strings.Join(names, ", "), description})
		}
	}
	sections := make(map[[2]string]int) // for each parameter, the number of sections that use it
	for tag, rows := range parameters {
		slices.SortFunc(rows, slices.Compare)
		parameters[tag] = slices.CompactFunc(rows, slices.Equal)
		for _, row := range parameters[tag] {
			sections[[2]string(row)]++
		}
	}
	write := func(source, text string) {
		links := strings.NewReplacer("](reference/http.md#", "](#", "](reference/", "](", "](#", "](#", "](", "](../") // those of the file are relative to docs/
		reference.Section(t, "reference/http.md", "openapi.yaml, "+source, links.Replace(text))
	}
	head := []string{"parameter", "meaning"}
	var shared [][]string
	for tag, rows := range requests {
		var own [][]string
		var sharedNames []string
		for _, row := range parameters[tag] {
			if sections[[2]string(row)] > 1 {
				shared, sharedNames = append(shared, row), append(sharedNames, row[0])
			} else {
				own = append(own, row)
			}
		}
		text := reference.Table([]string{"request", "parameters", "description"}, rows) + reference.Table(head, own)
		if len(sharedNames) > 0 {
			text += "[Shared parameters](#shared-parameters): " + strings.Join(sharedNames, ", ") + "."
		}
		write("tag "+tag, text)
	}
	slices.SortFunc(shared, slices.Compare)
	write("shared parameters", reference.Table(head, slices.CompactFunc(shared, slices.Equal)))
}
