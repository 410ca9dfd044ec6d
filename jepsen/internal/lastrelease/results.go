package main

import (
	"bytes"
	"encoding/json"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
)

// An event is one line of "go test -json"; see "go doc cmd/test2json".
type event struct{ Action, Test, Output string }

// results are the outcome of one package's tests. The package itself counts as the test "".
type results struct {
	actions map[string]string // by test: "pass", "fail", "skip", or "run" if it has not finished
	output  []event
}

func parseResults(text []byte) results {
	r := results{actions: make(map[string]string)}
	for line := range bytes.Lines(text) {
		var e event
		if json.Unmarshal(line, &e) != nil {
			e.Output = string(line)
		}
		if slices.Contains([]string{"run", "pass", "fail", "skip"}, e.Action) {
			r.actions[e.Test] = e.Action
		} else if e.Output != "" && !strings.HasPrefix(e.Output, "=== ") {
			r.output = append(r.output, e)
		}
	}
	return r
}

var skipReport = regexp.MustCompile(`(SKIPPED|NOTHING WAS TESTED).*`)

// skips returns the distinct reports of something that the machine lacks, for .ci/no-skips.
func (r results) skips() (reports []string) {
	for _, e := range r.output {
		if report := skipReport.FindString(e.Output); report != "" && !slices.Contains(reports, report) {
			reports = append(reports, report)
		}
	}
	return reports
}

// failureOutput returns the output of the tests that have failed or not finished.
func (r results) failureOutput() string {
	var text strings.Builder
	for _, e := range r.output {
		if action := r.actions[e.Test]; action != "pass" && action != "skip" {
			text.WriteString(e.Output)
		}
	}
	return text.String()
}

// count returns how many of the tests have ended with an action.
func (r results) count(tests []string, action string) (n int) {
	for _, test := range tests {
		if r.actions[test] == action {
			n++
		}
	}
	return n
}

// failures returns the failed tests that have no failed subtest, in order.
func (r results) failures() []string {
	var failed []string
	for test, action := range r.actions {
		if test != "" && action == "fail" {
			failed = append(failed, test)
		}
	}
	return slices.DeleteFunc(slices.Sorted(slices.Values(failed)), func(test string) bool {
		return slices.ContainsFunc(failed, func(other string) bool { return strings.HasPrefix(other, test+"/") })
	})
}

// skipped reports whether a test, one of its parents or the whole package has skipped itself.
func (r results) skipped(test string) bool {
	for ; test != "."; test = path.Dir(test) {
		if r.actions[test] == "skip" {
			return true
		}
	}
	return len(r.actions) == 1 && r.actions[""] == "pass" && len(r.skips()) > 0
}

// problems describes how the results depart from what the suite expects.
func (r results) problems(s suite) (found []string) {
	failures := r.failures()
	for _, test := range failures {
		if s.accepted[test] == "" {
			found = append(found, test+" failed")
		}
	}
	if len(failures) == 0 && r.actions[""] != "pass" {
		return []string{"the package did not build, crashed or timed out"}
	}
	for _, test := range s.tests {
		if action := r.actions[test]; action != "pass" && action != "fail" && !r.skipped(test) {
			found = append(found, test+" does not exist or did not finish")
		}
	}
	for _, test := range slices.Sorted(maps.Keys(s.accepted)) {
		switch {
		case slices.Contains(failures, test) || r.skipped(test):
		case r.actions[test] == "pass":
			found = append(found, test+" passed; remove it from differences.txt")
		case r.actions[test] == "fail":
			found = append(found, test+" has failed subtests; list those in differences.txt instead")
		default:
			found = append(found, test+" is in differences.txt, but does not exist or did not finish")
		}
	}
	return found
}
