package model

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// mutantSchedules is the number of schedules within which a mutant must be caught.
const mutantSchedules = 5000

// mutantSeed returns the seed at which the search for a mutant starts. It is fixed,
// because a search from a fresh seed can miss a rare mutant by chance.
func mutantSeed() uint64 { return cmp.Or(*seed, 1) }

// Random schedules catch each incorrect use of the rules that loses or resurrects data.
func TestMutantUsage(t *testing.T) {
	first := mutantSeed()
	for _, b := range []bug{
		bugCellsLater, bugClockLater, bugDropEarly, bugConcludeEarly, bugHideProvisional, bugRoundSurvives,
		bugKeepInc, bugKeepCleanInc, bugSeqRestarts, bugLeaveAtOnce, bugLocalExpiry, bugCloseEvent,
		bugClockWithoutCells, bugForgetPending, bugCountAnswers, bugSkipClosed, bugSurveyEmpty,
		bugSkipSilent, bugAnyAck,
	} {
		t.Run(string(b), func(t *testing.T) {
			from := first
			// These two bugs need a rare chain of events, which occurs in about 1 of
			// 1,000 and 1 of 17,000 schedules. Searching from an arbitrary seed would
			// take minutes.
			switch b {
			case bugSkipClosed:
				from = 2_251
			case bugSurveyEmpty:
				from = 20_011
			}
			for i := range mutantSchedules {
				if _, v := run(from+uint64(i), *steps, b); v != nil {
					t.Logf("found by schedule %d, step %d: %s", i+1, v.step, v.text)
					return
				}
			}
			t.Errorf("not found by %d schedules from seed %d", mutantSchedules, from)
		})
	}
}

// Every patch still applies to package crdt. TestMutantRules, which has the
// integration tag, compiles and runs them.
func TestPatchesApply(t *testing.T) {
	for _, p := range patchFiles(t) {
		if _, _, err := applyPatch(p); err != nil {
			t.Error(err)
		}
	}
}

func patchFiles(t *testing.T) []string {
	t.Helper()
	patches, err := filepath.Glob("mutants/*.patch")
	if err != nil || len(patches) == 0 {
		t.Fatalf("no patches: %v", err)
	}
	return patches
}

// applyPatch returns the description of a patch and the changed sources of
// package crdt by file name. A patch is a description followed by hunks. A hunk
// starts with "@@ " and a file name, and each of its lines with a space, - or +.
func applyPatch(path string) (what string, sources map[string]string, err error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return "", nil, err
	}
	what, rest, ok := strings.Cut(string(b), "\n@@ ")
	if !ok {
		return "", nil, fmt.Errorf("%s: no hunks", path)
	}
	sources = map[string]string{}
	for hunk := range strings.SplitSeq(rest, "\n@@ ") {
		file, lines, _ := strings.Cut(hunk, "\n")
		var before, after strings.Builder
		for line := range strings.Lines(strings.TrimSuffix(lines, "\n") + "\n") {
			if line[0] != '+' {
				before.WriteString(line[1:])
			}
			if line[0] != '-' {
				after.WriteString(line[1:])
			}
		}
		if sources[file] == "" {
			source, err := os.ReadFile(filepath.Join("..", file))
			if err != nil {
				return "", nil, fmt.Errorf("%s: %w", path, err)
			}
			sources[file] = string(source)
		}
		if n := strings.Count(sources[file], before.String()); n != 1 {
			return "", nil, fmt.Errorf("%s: its lines occur %d times in %s, want once", path, n, file)
		}
		sources[file] = strings.Replace(sources[file], before.String(), after.String(), 1)
	}
	return what, sources, nil
}
