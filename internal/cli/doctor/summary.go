package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/meshkv/meshkv/internal/model/problem"
)

// maxSimilar is the number of problems with one code that [Summarize] keeps.
const maxSimilar = 5

// Summarize shortens a list of problems for people. Of many problems with the same code, it
// keeps the first few, and replaces the rest with one that counts them and names their nodes.
func Summarize(all []problem.Problem) (short []problem.Problem) {
	byCode := make(map[problem.Code][]problem.Problem)
	for _, p := range all {
		byCode[p.Code] = append(byCode[p.Code], p)
	}
	seen := make(map[problem.Code]int)
	for _, p := range all {
		seen[p.Code]++
		switch similar := byCode[p.Code]; {
		case seen[p.Code] <= maxSimilar, len(similar) == maxSimilar+1:
			short = append(short, p)
		case seen[p.Code] == maxSimilar+1:
			short = append(short, merge(similar[maxSimilar:]))
		}
	}
	return short
}

// merge returns a problem that stands for several with the same code. The node that most of
// them concern comes first, because it is their likely cause.
func merge(similar []problem.Problem) problem.Problem {
	count := make(map[string]int)
	for _, p := range similar {
		for _, name := range p.Nodes {
			count[name]++
		}
	}
	names := slices.SortedFunc(maps.Keys(count), func(a, b string) int { return cmp.Or(cmp.Compare(count[b], count[a]), cmp.Compare(a, b)) })
	cause := fmt.Sprintf("%d more findings have the code %s", len(similar), similar[0].Code)
	switch {
	case len(names) > 1 && count[names[0]] == len(similar):
		cause += ". All of them concern " + names[0]
	case len(names) > 0:
		cause += ". They concern " + formatNames(names)
	}
	return newProblem(similar[0].Code, names, cause, "'meshkv doctor -o raw' lists every finding")
}
