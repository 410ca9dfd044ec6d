//go:build linux

package failpoints

import (
	"slices"
	"testing"

	"github.com/meshkv/meshkv/internal/base/failpoint"
)

func pointNames(scenarios ...[]scenario) (points []string) {
	for _, p := range slices.Concat(scenarios...) {
		points = append(points, p.point)
	}
	return points
}

// Every failpoint is listed exactly once: in a scenario table or as untested.
func TestEveryFailpointIsListed(t *testing.T) {
	count := make(map[string]int)
	for _, point := range pointNames(singleNodeScenarios, serverScenarios) {
		count[point]++
	}
	for point := range untested {
		count[point]++
	}
	for _, p := range failpoint.Points {
		if count[p.Name] != 1 {
			t.Errorf("%s is in %d tables", p.Name, count[p.Name])
		}
		delete(count, p.Name)
	}
	for point := range count {
		t.Errorf("unknown failpoint %s", point)
	}
}

func TestVerify(t *testing.T) {
	type change struct {
		to   string
		sure bool
	}
	for name, c := range map[string]struct {
		changes []change
		got     string
		wrong   int
	}{
		"last acknowledged value":      {[]change{{"a", true}, {"b", true}}, "b", 0},
		"lost":                         {[]change{{"a", true}}, absent, 1},
		"an old value":                 {[]change{{"a", true}, {"b", true}}, "a", 1},
		"deleted":                      {[]change{{"a", true}, {absent, true}}, absent, 0},
		"resurrected":                  {[]change{{"a", true}, {absent, true}}, "a", 1},
		"unknown outcome, not applied": {[]change{{"a", true}, {"b", false}}, "a", 0},
		"unknown outcome, applied":     {[]change{{"a", true}, {"b", false}}, "b", 0},
		"unknown outcome, acknowledged write lost": {[]change{{"a", true}, {"b", true}, {"c", false}}, "a", 1},
		"delete with unknown outcome":              {[]change{{"a", true}, {absent, false}}, absent, 0},
		"never written":                            {nil, "a", 1},
	} {
		l := newLoad("data")
		for _, ch := range c.changes {
			l.record("key", ch.to, ch.sure)
		}
		contents := make(map[string]string)
		if c.got != absent {
			contents["key"] = c.got
		}
		if violations := l.verify(contents); len(violations) != c.wrong {
			t.Errorf("%s: %v, want %d", name, violations, c.wrong)
		}
	}
	// A write with unknown outcome must not disappear once it has been observed.
	l := newLoad("data")
	l.record("key", "a", true)
	l.record("key", "b", false)
	if violations := l.verify(map[string]string{"key": "b"}); len(violations) > 0 {
		t.Error(violations)
	}
	if violations := l.verify(map[string]string{"key": "a"}); len(violations) != 1 {
		t.Errorf("after an observed value disappeared: got violations %v, want one", violations)
	}
}
