package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
	"time"
)

const sample = `package sample
import ("os"; "testing")
func TestPass(t *testing.T) { t.Run("sub", func(*testing.T) {}) }
func TestSkip(t *testing.T) { t.Skip() }
func TestCrash(t *testing.T) { go panic("out of bounds"); select {} }
func TestFlaky(t *testing.T) {
	runs, _ := os.ReadFile("runs")
	os.WriteFile("runs", append(runs, 0), 0o600)
	if len(runs)%4 == 2 { t.Error("wrong answer") }
}`

func TestFailureRates(t *testing.T) {
	t.Setenv("GOWORK", "off")
	t.Chdir(t.TempDir())
	module := fstest.MapFS{"go.mod": {Data: []byte("module sample\ngo 1.26\n")}, "a_test.go": {Data: []byte(sample)}}
	if err := os.CopyFS(".", module); err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	err := run(t.Context(), options{packages: []string{"."}, duration: time.Hour, maxRuns: 8, workers: 2, dir: "out"}, &out)
	if !errors.Is(err, errFailures) {
		t.Errorf("got %v, want errFailures", err)
	}
	for _, want := range []string{"TestFlaky in 2 of 8 runs (25.0%)", "TestCrash in 8 of 8 runs", "0.0%  sample TestPass", "24 runs of 3 tests"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("the output lacks %q:\n%s", want, &out)
		}
	}
	log, err := os.ReadFile(filepath.Join("out", "sample.TestFlaky.log"))
	if err != nil || !strings.Contains(string(log), "wrong answer") {
		t.Errorf("the log of the failure is %q (error: %v)", log, err)
	}
}

func TestScheduleRepeatsCostlyTestsToo(t *testing.T) {
	cost := map[string]time.Duration{"cheap": 100 * time.Millisecond, "costly": 2 * time.Second}
	for budget, want := range map[time.Duration][2]int{0: {1, 1}, 20 * time.Second: {11, 11}} {
		s := newSchedule([]test{{name: "cheap"}, {name: "costly"}}, 1000)
		remaining := budget
		for next, b := s.next(remaining); next != nil; next, b = s.next(remaining) {
			next.add(result{passes: b.runs})
			remaining -= cost[next.test.name] * time.Duration(b.runs)
		}
		if got := [2]int{s.tallies[0].runs, s.tallies[1].runs}; got != want {
			t.Errorf("runs in %v: got %v, want %v", budget, got, want)
		}
	}
}
