package main

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/meshkv/meshkv/jepsen/mutants"
)

func TestSuites(t *testing.T) {
	available, err := findTests(fstest.MapFS{
		"d/a_test.go": {Data: []byte("//go:build linux && integration\nfunc TestMain(m *testing.M)\nfunc TestA(t *testing.T)\nfunc TestB(t *testing.T)")},
		"d/b_test.go": {Data: []byte("func TestUnit(t *testing.T)")},
		"e/c_test.go": {Data: []byte("//go:build !integration\nfunc TestUnit(t *testing.T)")},
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct{ suites, differences, want string }{
		{"# comment\n\np d", "", "[{p d [TestA TestB] map[]}]"},
		{"p d -TestA", "", "[{p d [TestB] map[]}]"},
		{"p d TestA\nq d TestB", "d TestB/x wording: a hint", "[{p d [TestA] map[]} {q d [TestB] map[TestB/x:wording: a hint]}]"},
		{"none c d", "", "[]"},
		{"", "", `suites.txt has no line for the tests in ["d"]`},
		{"p", "", "suites.txt:1: want"},
		{"p d -TestC", "", "suites.txt:1: an excluded test"},
		{"p d\np e", "", "suites.txt:2: the line selects no test"},
		{"p d", "d TestC corrects: a count", "differences.txt:1: no part runs"},
		{"p d", "e TestA corrects: a count", "differences.txt:1: no part runs"},
		{"p d", "d TestA corrects:", "differences.txt:1: want"},
		{"p d", "d TestA flaky: under load", "differences.txt:1: want"},
	} {
		suites, err := parseSuites(tc.suites, available)
		if err == nil {
			err = acceptDifferences(tc.differences, suites)
		}
		got := fmt.Sprint(suites)
		if err != nil {
			got = fmt.Sprint(err)
		}
		if !strings.HasPrefix(got, tc.want) {
			t.Errorf("%q with %q: got %s, want %s", tc.suites, tc.differences, got, tc.want)
		}
	}
}

func TestOnlyDropsOtherDifferences(t *testing.T) {
	s := suite{"p", "d", []string{"A", "B"}, map[string]string{"A/x": "a", "B": "b"}}
	if got, want := fmt.Sprint(s.only(regexp.MustCompile("d A"))), "{p d [A] map[A/x:a]}"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if got, want := fmt.Sprint(s), "{p d [A B] map[A/x:a B:b]}"; got != want { // each mutant selects from the same suite
		t.Errorf("the original suite is now %s, want %s", got, want)
	}
}

// resultsOf parses events of the form ACTION[:TEST[:OUTPUT]].
func resultsOf(events string) results {
	var text []byte
	for e := range strings.FieldsSeq(events) {
		f := strings.Split(e+"::", ":")
		text = fmt.Appendf(text, `{"Action":%q,"Test":%q,"Output":%q}`+"\n", f[0], f[1], f[2])
	}
	return parseResults(text)
}

func TestProblems(t *testing.T) {
	for _, tc := range []struct{ events, accepted, want string }{
		{"pass:A pass:B pass", "", ""},
		{"fail:A pass:B fail", "", "A failed"},
		{"fail:A pass:B fail", "A", ""},
		{"fail:A/x fail:A pass:B fail", "A/x", ""},
		{"fail:A/x fail:A/xy fail:A pass:B fail", "A/x", "A/xy failed"},
		{"fail:A/x fail:A/xy fail:A pass:B fail", "A/xy", "A/x failed"},
		{"fail:A/x fail:A pass:B fail", "A", "A/x failed, A has failed subtests"},
		{"pass:A pass:B pass", "A", "A passed; remove"},
		{"pass:A pass:B pass", "A/x", "A/x is in differences.txt, but does not exist"},
		{"skip:A pass:B pass", "A/x", ""},
		{"output::SKIPPED pass", "A", ""},
		{"pass", "", "A does not exist"},
		{"output:A:SKIPPED skip:A pass", "", "B does not exist"},
		{"fail:A run:B fail", "A", "B does not exist or did not finish"},
		{"pass:A pass:B fail", "", "the package"},
		{"", "", "the package"},
	} {
		s := suite{tests: []string{"A", "B"}}
		if tc.accepted != "" {
			s.accepted = map[string]string{tc.accepted: "reason"}
		}
		got := strings.Join(resultsOf(tc.events).problems(s), ", ")
		if !strings.HasPrefix(got, tc.want) || tc.want == "" && got != "" {
			t.Errorf("%s, with %q accepted: got %q, want %q", tc.events, tc.accepted, got, tc.want)
		}
	}
}

func TestOutput(t *testing.T) {
	r := resultsOf("output:A:SKIPPED,curl skip:A output:B:SKIPPED,curl pass:B output:C:wrong, fail:C run:D output:D:hung, build-output::error fail")
	if got := r.skips(); !slices.Equal(got, []string{"SKIPPED,curl"}) {
		t.Errorf("got the skips %q, want one for curl", got)
	}
	if got, want := r.failureOutput(), "wrong,hung,error"; got != want {
		t.Errorf("got the output %q, want %q", got, want)
	}
}

func TestMutantsApply(t *testing.T) {
	patches, err := filepath.Glob("mutants/*.patch")
	if len(patches) == 0 {
		t.Fatalf("found no mutants: %v", err)
	}
	for _, patch := range patches {
		if _, err := mutants.Apply("../../..", patch); err != nil {
			t.Error(err)
		}
	}
}
