package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// costliest is the number of tests that are printed. The file lists all tests.
const costliest = 40

func logPath(dir string, t test) string {
	return filepath.Join(dir, strings.ReplaceAll(t.pkg, "/", "-")+"."+t.name+".log")
}

// report writes the table of all tests into dir, and prints its top and the failures.
// It returns errFailures if a run has failed.
func report(tallies []*tally, dir string, out io.Writer) error {
	if len(tallies) == 0 {
		return errors.New("no test has run")
	}
	slices.SortStableFunc(tallies, func(a, b *tally) int { return cmp.Compare(b.cpuPerRun(), a.cpuPerRun()) })
	rows := []string{" CPU/run   runs  failed  test\n"}
	var failed []string
	runs, fewest := 0, tallies[0].runs
	for _, t := range tallies {
		runs += t.runs
		fewest = min(fewest, t.runs)
		rate := 100 * float64(t.failures) / float64(t.runs)
		rows = append(rows, fmt.Sprintf("%7.2fs %6d %6.1f%%  %v\n", t.cpuPerRun().Seconds(), t.runs, rate, t.test))
		if t.failures > 0 {
			failed = append(failed, fmt.Sprintf("failed: %v in %d of %d runs (%.1f%%); see %s\n", t.test, t.failures, t.runs, rate, logPath(dir, t.test)))
		}
	}
	table := filepath.Join(dir, "tests.txt")
	fmt.Fprintf(out, "\n%s\n%s", strings.Join(rows[:min(len(rows), 1+costliest)], ""), strings.Join(failed, ""))
	fmt.Fprintf(out, "%d runs of %d tests (at least %d each), and %d tests with failures; %s lists all tests\n", runs, len(tallies), fewest, len(failed), table)
	err := os.WriteFile(table, []byte(strings.Join(rows, "")), 0o644)
	if len(failed) > 0 {
		return errors.Join(errFailures, err)
	}
	return err
}
