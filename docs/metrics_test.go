package docs_test

import (
	"go/ast"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/gosource"
	"github.com/meshkv/meshkv/internal/testutil/reference"
)

// TestMetricsReference generates the tables of docs/reference/metrics.md from the declarations of the metrics. It reads the source,
// because no scrape has all metrics: many appear only with their first event. Package node compares the page with a scrape.
func TestMetricsReference(t *testing.T) {
	enterRoot(t)
	// The first pattern that matches a file selects the table of its metrics.
	tables := []struct{ name, files string }{
		{"membership", `status/metrics_membership`},
		{"strong keyspaces", `status/metrics_strong`},
		{"eventual keyspaces", `status/metrics_keyspaces`},
		{"services", `^internal/services/|^node/metrics.go`},
		{"the API", `^internal/endpoint/|^node/api/`},
		{"the node", ``},
	}
	rows := make(map[string][][]string)
	gosource.InspectTree(t, ".", func(path string, n ast.Node) {
		file, ok := n.(*ast.File)
		if !ok || strings.HasPrefix(path, "bench/") || !slices.ContainsFunc(file.Imports, func(i *ast.ImportSpec) bool { return strings.HasSuffix(i.Path.Value, `/prometheus"`) }) {
			return
		}
		for _, table := range tables {
			if regexp.MustCompile(table.files).MatchString(path) {
				rows[table.name] = append(rows[table.name], metricsOf(file)...)
				return
			}
		}
	})
	for _, table := range tables {
		slices.SortFunc(rows[table.name], slices.Compare)
		unique := slices.CompactFunc(rows[table.name], slices.Equal)
		reference.Section(t, "reference/metrics.md", "the metrics of "+table.name, reference.Table([]string{"metric", "kind", "meaning"}, unique))
	}
}

var (
	metricName = regexp.MustCompile(`^[a-z0-9_]+$`)
	alert      = regexp.MustCompile(`Alert .*`)
)

// metricsOf returns a table row for each metric that a file declares. A declaration is a call whose constant strings are a
// name, a help text that ends with a period, and the labels.
func metricsOf(file *ast.File) (rows [][]string) {
	constants := make(map[string]string)
	var shared []string // labels that the current function's helper, such as add, passes to describe for all its metrics
	for n := range ast.Preorder(file) {
		switch n := n.(type) {
		case *ast.FuncDecl:
			shared = nil
		case *ast.ValueSpec:
			if len(n.Values) == 1 {
				constants[n.Names[0].Name], _ = gosource.String(n.Values[0])
			}
		case *ast.CallExpr:
			args := constantStrings(n.Args, constants)
			callee, isLocal := n.Fun.(*ast.Ident)
			isDescribe := isLocal && callee.Name == "describe"
			if len(args) < 2 || !metricName.MatchString(args[0]) || !strings.HasSuffix(args[1], ".") {
				if isDescribe {
					shared = args
				}
				continue
			}
			name, help, labels := "meshkv_"+strings.TrimPrefix(args[0], "meshkv_"), args[1], args[2:]
			if isLocal && !isDescribe {
				labels = shared
			}
			kind := "gauge"
			if strings.HasSuffix(name, "_total") {
				kind = "counter"
			} else if strings.HasPrefix(help, "Histogram ") {
				kind = "histogram"
			}
			if len(labels) > 0 {
				name += "{" + strings.Join(slices.Sorted(slices.Values(labels)), ",") + "}"
			}
			rows = append(rows, []string{"`" + name + "`", kind, alert.ReplaceAllString(help, "**$0**")})
		}
	}
	return rows
}

// constantStrings returns the string literals and named string constants among exprs, and in their composite literals.
func constantStrings(exprs []ast.Expr, constants map[string]string) (found []string) {
	for _, e := range exprs {
		switch e := e.(type) {
		case *ast.CompositeLit:
			found = append(found, constantStrings(e.Elts, constants)...)
		case *ast.KeyValueExpr:
			found = append(found, constantStrings([]ast.Expr{e.Key, e.Value}, constants)...)
		case *ast.Ident:
			if s := constants[e.Name]; s != "" {
				found = append(found, s)
			}
		default:
			if s, ok := gosource.String(e); ok {
				found = append(found, s)
			}
		}
	}
	return found
}
