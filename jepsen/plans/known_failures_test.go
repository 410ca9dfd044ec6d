//go:build linux

package plans

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/operator"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// A knownFailure is an entry of testdata/known_failures.txt.
type knownFailure struct {
	bug     string
	plan    operator.Plan
	pattern *regexp.Regexp
}

func (k knownFailure) matches(run *operatorRun) bool {
	return run.violation != nil && k.pattern.MatchString(fmt.Sprintf("%v => %v", run.plan, run.violation))
}

func readKnownFailures(t *testing.T) (all []knownFailure) {
	text, err := os.ReadFile("testdata/known_failures.txt")
	if err != nil {
		t.Fatal(err)
	}
	for entry := range strings.SplitSeq(strings.TrimSpace(string(text)), "\n\n") {
		if strings.HasPrefix(entry, "#") {
			continue
		}
		lines := strings.Split(entry, "\n")
		if len(lines) != 3 {
			t.Fatalf("known failure %q: want a description, a plan and a pattern", entry)
		}
		all = append(all, knownFailure{lines[0], parsePlan(t, lines[1]), regexp.MustCompile(lines[2])})
	}
	return all
}

// TestKnownFailures keeps the list true, so that it cannot hide a bug that returns.
func TestKnownFailures(t *testing.T) {
	known := readKnownFailures(t) // the short size checks only the file's syntax
	tier.RequireFull(t)
	for _, k := range known {
		t.Run(k.bug, func(t *testing.T) {
			if strings.HasPrefix(k.bug, "Rare: ") {
				t.Skip("the plan does not fail in every run")
			}
			if run := runFaultPlan(t, k.plan); !k.matches(run) {
				t.Errorf("got the violation %v, want %s\nIf the bug is fixed, move its plan to fixedPlans: %v", run.violation, k.pattern, k.plan)
			}
		})
	}
}
