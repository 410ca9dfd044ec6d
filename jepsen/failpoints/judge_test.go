//go:build linux

package failpoints

import (
	"slices"
	"testing"

	"github.com/meshkv/meshkv/internal/failpoint"
)

func names(places ...[]place) (points []string) {
	for _, p := range slices.Concat(places...) {
		points = append(points, p.point)
	}
	return points
}

// Each point is in one table.
func TestEveryPointHasAPlace(t *testing.T) {
	count := make(map[string]int)
	for _, point := range names(alone, servers) {
		count[point]++
	}
	for point := range elsewhere {
		count[point]++
	}
	for _, p := range failpoint.Points {
		if count[p.Name] != 1 {
			t.Errorf("%s is in %d tables", p.Name, count[p.Name])
		}
		delete(count, p.Name)
	}
	for point := range count {
		t.Errorf("there is no point %s", point)
	}
}

func TestJudge(t *testing.T) {
	type change struct {
		to   string
		sure bool
	}
	for name, c := range map[string]struct {
		changes []change
		got     string
		wrong   int
	}{
		"what was acknowledged":       {[]change{{"a", true}, {"b", true}}, "b", 0},
		"lost":                        {[]change{{"a", true}}, absent, 1},
		"an old value":                {[]change{{"a", true}, {"b", true}}, "a", 1},
		"deleted":                     {[]change{{"a", true}, {absent, true}}, absent, 0},
		"back from the dead":          {[]change{{"a", true}, {absent, true}}, "a", 1},
		"without an answer, not done": {[]change{{"a", true}, {"b", false}}, "a", 0},
		"without an answer, done":     {[]change{{"a", true}, {"b", false}}, "b", 0},
		"without an answer, and the one before it": {[]change{{"a", true}, {"b", true}, {"c", false}}, "a", 1},
		"deleted without an answer":                {[]change{{"a", true}, {absent, false}}, absent, 0},
		"never written":                            {nil, "a", 1},
	} {
		l := newLoad("data")
		for _, ch := range c.changes {
			l.note("key", ch.to, ch.sure)
		}
		contents := make(map[string]string)
		if c.got != absent {
			contents["key"] = c.got
		}
		if wrong := l.judge(contents); len(wrong) != c.wrong {
			t.Errorf("%s: %v, want %d", name, wrong, c.wrong)
		}
	}
	// What was read stays.
	l := newLoad("data")
	l.note("key", "a", true)
	l.note("key", "b", false)
	if wrong := l.judge(map[string]string{"key": "b"}); len(wrong) > 0 {
		t.Error(wrong)
	}
	if wrong := l.judge(map[string]string{"key": "a"}); len(wrong) != 1 {
		t.Errorf("a value that was read is gone, and this is wrong: %v", wrong)
	}
}
