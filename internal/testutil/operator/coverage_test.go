package operator

import (
	"maps"
	"strings"
	"testing"
)

func TestCoverageAddsUpRuns(t *testing.T) {
	first := Coverage{{"dns", "fault/cut"}: 2, {"keys", "undo"}: 1}
	second := Coverage{{"keys", "undo"}: 3}
	got := make(Coverage)
	if err := got.Read(strings.NewReader(first.String() + second.String())); err != nil {
		t.Fatal(err)
	}
	if want := (Coverage{{"dns", "fault/cut"}: 2, {"keys", "undo"}: 4}); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestCoverageRejectsInvalidLine(t *testing.T) {
	err := make(Coverage).Read(strings.NewReader("keys undo 1\nkeys undo\n"))
	if err == nil || !strings.Contains(err.Error(), `"keys undo"`) {
		t.Errorf("got error %v, want one that quotes the line", err)
	}
}

func TestCoverageReportListsMissingPairs(t *testing.T) {
	covered := Coverage{{"keys", "undo"}: 5, {"retired", "undo"}: 1}
	got := covered.Report([]Pair{{"keys", "undo"}, {"dns", "undo"}, {"files", "undo"}, {"keys", "erase"}})
	want := "1 of 4 pairs have run\nerase has not run with keys\nundo has not run with dns, files"
	if got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
}
