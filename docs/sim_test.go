package docs_test

import (
	"encoding/csv"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// TestSimulationPage compares the tables of docs/design/sim.md with the files that 'make sim' writes. The leading cells of a
// table row select a CSV record, and the remaining cells must match its fields.
func TestSimulationPage(t *testing.T) {
	enterRoot(t)
	const page = "docs/design/sim.md"
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	for _, table := range []struct {
		section, file string
		keys          []string
		columns       []string // [VALUE OF THE FIRST FIELD:]FIELD/FIELD…
	}{
		{"Propagation", "propagation", []string{"nodes"}, []string{"meshkv:p50_ms/p99_ms/max_ms", "meshkv:copies",
			"NetworkDB rules:p50_ms/p99_ms/max_ms", "NetworkDB rules:copies", "memberlist broadcast:p50_ms/p99_ms", "full push/pull:p50_s/p99_s"}},
		{"Zones", "crossings", []string{"nodes"}, []string{"crossings_per_op", "crossing_bytes_per_op", "last_p50_ms"}},
		{"Faults", "scenarios", []string{"scenario", "nodes"}, []string{"p50_ms", "p99_ms", "max_s", "copies", "equal_after_s"}},
		{"CPU overload", "overload", []string{"nodes"}, []string{"saturated_until_s", "false_failures", "final_load_cores"}},
	} {
		records := readRecords(t, "docs/sim/"+table.file+".csv")
		_, section, _ := strings.Cut(string(text), "\n## "+table.section+"\n")
		section, _, _ = strings.Cut(section, "\n## ")
		rows := 0
		for line := range strings.Lines(section) {
			cells := strings.Split(strings.Trim(line, "| \n"), " | ")
			if !strings.HasPrefix(line, "| ") || cells[0] == table.keys[0] {
				continue
			}
			rows++
			for i, column := range table.columns {
				first, fields, named := strings.Cut(column, ":")
				if !named {
					first, fields = cells[0], column
				}
				at := slices.IndexFunc(records, func(r map[string]string) bool {
					for k, key := range table.keys {
						if r[key] != strings.ReplaceAll(cells[k], ",", "") {
							return false
						}
					}
					return r[""] == first
				})
				if at < 0 {
					t.Errorf("%s: %s has no row for %q", page, table.file, line)
					break
				}
				shown := strings.Split(cells[len(table.keys)+i], " / ")
				for k, field := range strings.Split(fields, "/") {
					if !rounds(records[at], field, shown[k]) {
						t.Errorf("%s: got %s for %s of %q, want that of %s.csv", page, shown[k], field, line, table.file)
					}
				}
			}
		}
		if rows == 0 {
			t.Errorf("%s has no table under %q", page, table.section)
		}
	}
}

// readRecords returns the rows of a CSV file, keyed by column name. The first column also has the key "".
func readRecords(t *testing.T, path string) []map[string]string {
	t.Helper()
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	rows, err := csv.NewReader(f).ReadAll()
	if err != nil {
		t.Fatal(err)
	}
	var records []map[string]string
	for _, row := range rows[1:] {
		record := map[string]string{"": row[0]}
		for i, field := range rows[0] {
			record[field] = row[i]
		}
		records = append(records, record)
	}
	return records
}

// rounds reports whether shown is the field of a record, rounded. A field ending in _s may be stored as _ms.
func rounds(record map[string]string, field, shown string) bool {
	text, unit := record[field], 1.0
	if text == "" {
		text, unit = record[strings.TrimSuffix(field, "_s")+"_ms"], 1000
	}
	want, err := strconv.ParseFloat(text, 64)
	if err != nil {
		return text == shown
	}
	shown = strings.ReplaceAll(shown, ",", "")
	got, err := strconv.ParseFloat(shown, 64)
	_, decimals, _ := strings.Cut(shown, ".")
	return err == nil && math.Abs(got-want/unit) <= 0.5001*math.Pow10(-len(decimals))
}
