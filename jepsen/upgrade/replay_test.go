//go:build linux && integration

package upgrade

import (
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
)

// A correction is a result of earlier releases that was wrong, and that later versions no longer
// give. The replay reports a correction that is not needed.
type correction struct {
	until  string // the last release with the wrong result
	call   string // part of the call's line in the table
	field  string // the field that is gone, or resultField
	reason string
}

func readCorrections(t *testing.T) (all []correction) {
	text, err := os.ReadFile(filepath.Join("testdata", "calls", "corrections.txt"))
	must(t, err)
	reason := ""
	for line := range strings.Lines(string(text)) {
		if comment, ok := strings.CutPrefix(line, "#"); ok {
			reason = strings.TrimSpace(comment)
		} else if until, rest, ok := strings.Cut(strings.TrimSpace(line), " "); ok {
			field, call, _ := strings.Cut(rest, " ")
			all = append(all, correction{until, call, field, reason})
		}
	}
	return all
}

func readRecording(t *testing.T, r release) (recorded map[string]outcome) {
	must(t, json.NewDecoder(dataset{name: "calls"}.gunzip(t, r.name+".json.gz")).Decode(&recorded))
	return recorded
}

// The current version answers every call in testdata/calls/calls.txt as each release did: with
// the same exit code or status, and with at least the same fields.
func TestReplay(t *testing.T) {
	corrections, recordings := readCorrections(t), make(map[release]map[string]outcome)
	for _, r := range releases {
		recordings[r] = readRecording(t, r)
	}
	// breaks returns the differences that no correction explains, and the corrections that it used.
	breaks := func(c tableCall, got outcome) (found []string, used []correction) {
		worked := false
		for _, r := range releases[c.since:] {
			want, ok := recordings[r][c.id]
			if !ok {
				found = append(found, r.name+" has no recording of it; see testdata/README.md")
				continue
			}
			if worked && !want.succeeded() && got.succeeded() {
				continue // r broke the call, and it has been repaired
			}
			worked = worked || want.succeeded()
			for field, difference := range got.differences(want) {
				i := slices.IndexFunc(corrections, func(x correction) bool {
					return r.name <= x.until && x.field == field && strings.Contains(c.id, x.call)
				})
				if i >= 0 {
					used = append(used, corrections[i])
				} else {
					found = append(found, r.name+": "+difference)
				}
			}
		}
		return found, used
	}
	matches := func(c tableCall, got outcome) bool {
		found, _ := breaks(c, got)
		return len(found) == 0
	}
	var needed sync.Map
	var finished atomic.Int64
	tables := readTables(t)
	t.Cleanup(func() {
		for _, x := range corrections {
			if _, ok := needed.Load(x); !ok && int(finished.Load()) == len(tables) {
				t.Errorf("the correction %q does not apply to %q", x.reason, x.call)
			}
		}
	})
	for _, table := range tables {
		t.Run(table.name, func(t *testing.T) {
			t.Parallel()
			for c, got := range table.run(t, current.Path(t), len(releases)-1, matches) {
				found, used := breaks(c, got)
				for _, x := range used {
					needed.Store(x, true)
				}
				if len(found) > 0 {
					t.Errorf("calls.txt:%d: %s\n\t%s\n%.600s", c.line, c.text, strings.Join(found, "\n\t"), got.output)
				}
			}
			finished.Add(1)
		})
	}
}

// TestRecordCalls writes the recordings, one cluster at a time. See testdata/README.md.
func TestRecordCalls(t *testing.T) {
	if !*recordFlag {
		t.Skip("run with -args -record")
	}
	for i, r := range releases {
		var mu sync.Mutex // protects the release's file
		for _, table := range readTables(t) {
			t.Run(r.name+"/"+table.name, func(t *testing.T) {
				t.Parallel()
				outcomes := table.record(t, i)
				if t.Failed() {
					return
				}
				mu.Lock()
				defer mu.Unlock()
				path := filepath.Join("testdata", "calls", r.name+".json.gz")
				if _, err := os.Stat(path); err == nil {
					others := readRecording(t, r)
					maps.DeleteFunc(others, func(id string, _ outcome) bool { return strings.HasPrefix(id, table.name+": ") })
					maps.Copy(outcomes, others)
				}
				writeCompressed(t, path, outcomes)
			})
		}
	}
}

// record makes the calls twice with the binary of releases[release]. The outcomes have only the
// fields that both runs returned.
func (table *callTable) record(t *testing.T, release int) map[string]outcome {
	binary, outcomes := released[releases[release].commit].Path(t), make(map[string]outcome)
	for range 2 {
		for c, got := range table.run(t, binary, release, func(_ tableCall, o outcome) bool { return o.succeeded() }) {
			switch first, ok := outcomes[c.id]; {
			case ok && (first.Status != got.Status || first.Text != got.Text):
				t.Errorf("calls.txt:%d: %s is not repeatable: %d %s, then %d %s", c.line, c.text, first.Status, first.output, got.Status, got.output)
			case ok:
				got.Fields = slices.DeleteFunc(got.Fields, func(f string) bool { return !slices.Contains(first.Fields, f) })
			case !got.succeeded():
				t.Logf("%s: %d %.200s", c.text, got.Status, got.output)
			}
			outcomes[c.id] = got
		}
	}
	return outcomes
}
