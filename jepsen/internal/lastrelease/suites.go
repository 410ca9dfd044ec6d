package main

import (
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
)

// manualPart runs tests of the working tree on the pages of the release.
const manualPart = "manual"

// A suite is the tests of one package that run in one part.
type suite struct {
	part, dir string
	tests     []string // top-level tests
	// accepted has the reason for each test or subtest that is expected to fail.
	accepted map[string]string
}

var (
	integrationTag = regexp.MustCompile(`(?m)^//go:build.*[ (]integration`)
	testFunc       = regexp.MustCompile(`(?m)^func (Test\w+)\(\w+ \*testing\.T\)`)
)

// findTests returns the tests that are tagged "integration", by directory.
func findTests(source fs.FS) (map[string][]string, error) {
	tests := make(map[string][]string)
	return tests, fs.WalkDir(source, ".", func(file string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(file, "_test.go") {
			return err
		}
		text, err := fs.ReadFile(source, file)
		if integrationTag.Match(text) {
			for _, m := range testFunc.FindAllSubmatch(text, -1) {
				tests[path.Dir(file)] = append(tests[path.Dir(file)], string(m[1]))
			}
		}
		return err
	})
}

// rows yields the number and the words of each line that is neither empty nor a comment.
func rows(text string) iter.Seq2[int, []string] {
	return func(yield func(int, []string) bool) {
		for i, line := range strings.Split(text, "\n") {
			words := strings.Fields(line)
			if len(words) > 0 && words[0][0] != '#' && !yield(i+1, words) {
				return
			}
		}
	}
}

// parseSuites parses suites.txt, which must mention every directory of available.
func parseSuites(text string, available map[string][]string) (suites []suite, _ error) {
	unlisted := maps.Clone(available)
	for line, words := range rows(text) {
		if len(words) < 2 {
			return nil, fmt.Errorf("suites.txt:%d: want a part and a directory", line)
		}
		if words[0] == "none" {
			maps.DeleteFunc(unlisted, func(dir string, _ []string) bool { return slices.Contains(words[1:], dir) })
			continue
		}
		tests, err := selectTests(available[words[1]], words[2:])
		if err != nil {
			return nil, fmt.Errorf("suites.txt:%d: %w", line, err)
		}
		suites = append(suites, suite{part: words[0], dir: words[1], tests: tests, accepted: make(map[string]string)})
		delete(unlisted, words[1])
	}
	if len(unlisted) > 0 {
		return nil, fmt.Errorf("suites.txt has no line for the tests in %q", slices.Sorted(maps.Keys(unlisted)))
	}
	return suites, nil
}

// selectTests returns the named tests or, if the names start with "-", all others.
func selectTests(all, names []string) ([]string, error) {
	if len(names) > 0 && names[0][0] != '-' {
		return names, nil
	}
	tests := slices.DeleteFunc(slices.Clone(all), func(test string) bool { return slices.Contains(names, "-"+test) })
	switch {
	case len(tests) != len(all)-len(names):
		return nil, errors.New("an excluded test does not exist")
	case len(tests) == 0:
		return nil, errors.New("the line selects no test")
	}
	return tests, nil
}

// acceptDifferences parses differences.txt, and adds each line to the suite that runs its test.
func acceptDifferences(text string, suites []suite) error {
	for line, words := range rows(text) {
		if len(words) < 4 || words[2] != "corrects:" && words[2] != "wording:" {
			return fmt.Errorf(`differences.txt:%d: want a directory, a test, "corrects:" or "wording:", and a reason`, line)
		}
		dir, test := words[0], words[1]
		i := slices.IndexFunc(suites, func(s suite) bool { return s.dir == dir && s.runs(test) })
		if i < 0 {
			return fmt.Errorf("differences.txt:%d: no part runs %s in %s", line, test, dir)
		}
		suites[i].accepted[test] = strings.Join(words[2:], " ")
	}
	return nil
}

// runs reports whether the suite includes a test or subtest.
func (s suite) runs(test string) bool {
	top, _, _ := strings.Cut(test, "/")
	return slices.Contains(s.tests, top)
}

// only returns the suite without the tests whose "DIR TEST" does not match the pattern.
func (s suite) only(pattern *regexp.Regexp) suite {
	s.tests = slices.DeleteFunc(slices.Clone(s.tests), func(test string) bool { return !pattern.MatchString(s.dir + " " + test) })
	s.accepted = maps.Clone(s.accepted)
	maps.DeleteFunc(s.accepted, func(test, _ string) bool { return !s.runs(test) })
	return s
}
