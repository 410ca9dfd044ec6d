package operator

import (
	"bufio"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
)

// A Pair is a workload, and a step that ran beside it.
type Pair struct {
	Workload string
	Step     string // see Step.Name
}

func (p Pair) String() string { return p.Workload + " " + p.Step }

// A Coverage counts how often each pair has run.
type Coverage map[Pair]int

// Read adds the counts that String has formatted. A pair may occur on several lines, so
// that several runs can append to one file.
func (c Coverage) Read(r io.Reader) error {
	lines := bufio.NewScanner(r)
	for lines.Scan() {
		var (
			p Pair
			n int
		)
		if _, err := fmt.Sscan(lines.Text(), &p.Workload, &p.Step, &n); err != nil {
			return fmt.Errorf("coverage line %q: want WORKLOAD STEP COUNT: %w", lines.Text(), err)
		}
		c[p] += n
	}
	return lines.Err()
}

// String returns one line for each pair.
func (c Coverage) String() string {
	var lines []string
	for p, n := range c {
		lines = append(lines, fmt.Sprintln(p, n))
	}
	slices.Sort(lines)
	return strings.Join(lines, "")
}

// Report says how many of the pairs have run, and lists the others by step.
func (c Coverage) Report(pairs []Pair) string {
	missing, ran := make(map[string][]string), 0
	for _, p := range pairs {
		if c[p] > 0 {
			ran++
		} else {
			missing[p.Step] = append(missing[p.Step], p.Workload)
		}
	}
	lines := []string{fmt.Sprintf("%d of %d pairs have run", ran, len(pairs))}
	for _, step := range slices.Sorted(maps.Keys(missing)) {
		lines = append(lines, fmt.Sprintf("%s has not run with %s", step, strings.Join(missing[step], ", ")))
	}
	return strings.Join(lines, "\n")
}
