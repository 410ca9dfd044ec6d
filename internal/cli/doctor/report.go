package doctor

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/problem"
)

// longList is the number of nodes above which a report starts with a summary, and abbreviates
// its list of unqueried nodes.
const longList = 20

// A Report is the result of "meshkv doctor". Its fields are the JSON format.
type Report struct {
	Checked          []string     `json:"checked"`
	FailureTolerance *int         `json:"failure_tolerance"`
	Findings         []Finding    `json:"findings"`
	Nodes            []NodeReport `json:"nodes"`
	Notes            []Finding    `json:"notes"` // about a setup that works; they do not affect Well
	SafeToStop       bool         `json:"safe_to_stop"`
	Undo             []Reach      `json:"undo"`
	Well             bool         `json:"well"` // every node responded, and there is no finding

	survey          *Survey
	problems, notes []problem.Problem
}

// A NodeReport says whether a member responded.
type NodeReport struct {
	Name  string `json:"name"`
	Asked bool   `json:"asked"`
	Error string `json:"error,omitempty"`

	Connection client.MemberConnection `json:"connection,omitempty"`
	Via        []string                `json:"via,omitempty"`
}

// NewReport returns the report on a survey, its problems and its notes.
func NewReport(e *Survey, problems, notes []problem.Problem) *Report {
	r := &Report{
		Checked: e.Checked(), FailureTolerance: e.Cluster.FailureTolerance, Findings: e.Findings(problems), Nodes: []NodeReport{},
		Notes: e.Findings(notes), SafeToStop: e.Cluster.SafeToStop, Undo: e.Reaches(), survey: e, problems: problems, notes: notes,
	}
	for _, n := range e.Nodes {
		text := ""
		if n.Err != nil {
			text = display.OneLine(n.Err.Error())
		}
		r.Nodes = append(r.Nodes, NodeReport{n.Name, n.Err == nil, text, n.Connection, n.Via})
	}
	r.Well = len(problems) == 0 && len(e.Nodes) > 0 && r.Responded() == len(e.Nodes)
	return r
}

// Responded returns the number of nodes that responded.
func (r *Report) Responded() int { return len(r.survey.responding()) }

// WriteRaw writes each finding as a line of tab-separated fields. Notes go to stderr, because
// scripts treat any line on stdout as a fault.
func (r *Report) WriteRaw(stdout, stderr io.Writer) {
	for _, p := range r.problems {
		fmt.Fprintf(stdout, "%s\t%s\t%s\t%s\n", problem.Kind(p), strings.Join(p.Nodes, ","), display.Printable(p.Cause+describeWitnesses(p)), display.Printable(p.Fix))
	}
	r.writeNotes(stderr)
}

func (r *Report) writeNotes(w io.Writer) {
	for _, p := range Summarize(r.notes) {
		writeProblem(w, "", "note: ", p)
	}
}

// WriteText writes the report for people.
func (r *Report) WriteText(stdout, stderr io.Writer) {
	if len(r.Nodes) > longList && !r.Well {
		fmt.Fprintf(stdout, "%d of %d nodes responded; %s\n", r.Responded(), len(r.Nodes), display.Plural(len(r.problems), "finding"))
	}
	for _, g := range r.survey.group(r.problems) {
		writeProblem(stdout, "", "", g.Problem)
		for _, p := range g.symptoms {
			if p.Fix == g.Fix {
				p.Fix = ""
			}
			writeProblem(stdout, "  ", "symptom: ", p)
		}
	}
	r.writeNotes(stdout)
	if r.Well {
		verdict := "all is well"
		if len(r.notes) > 0 {
			verdict = "the cluster works, with " + display.Plural(len(r.notes), "note")
		}
		fmt.Fprintf(stdout, "%s. Checked on %s: %s\n", verdict, display.Plural(len(r.Nodes), "node"), DescribeSubjects())
	}
	if reach := DescribeReach(r.Undo); reach != "" {
		fmt.Fprintln(stdout, "undo:", display.Printable(reach))
	}
	if tolerance := DescribeTolerance(r.survey.Cluster); tolerance != "" {
		fmt.Fprintln(stdout, "failure tolerance:", display.Printable(tolerance))
	}
	for _, line := range slices.Concat(r.survey.describeSpares(), r.survey.DescribeConnections(), r.survey.describeConflicts()) {
		fmt.Fprintln(stdout, display.Printable(line))
	}
	if names := r.survey.vanished; len(names) > 0 {
		fmt.Fprintln(stderr, "not checked, because these disposable nodes did not answer:", display.Printable(formatNames(names)))
	}
	unexplained := slices.DeleteFunc(slices.Clone(r.Nodes), func(n NodeReport) bool {
		return n.Asked || slices.ContainsFunc(r.problems, func(p problem.Problem) bool { return slices.Contains(p.Nodes, n.Name) })
	})
	for _, n := range unexplained[:min(len(unexplained), longList)] {
		fmt.Fprintf(stderr, "%s could not be queried: %s\n", display.Printable(n.Name), n.Error)
	}
	if len(unexplained) > longList {
		fmt.Fprintf(stderr, "and %d more: -o json shows all\n", len(unexplained)-longList)
	}
}

// WriteProblems writes the cause of each problem with its witnesses, and its fix on a second line.
func WriteProblems(w io.Writer, all []problem.Problem) {
	for _, p := range all {
		writeProblem(w, "", "", p)
	}
}

func writeProblem(w io.Writer, indent, label string, p problem.Problem) {
	fmt.Fprintf(w, "%s%s%s\n", indent, label, display.Printable(p.Cause+describeWitnesses(p)))
	if p.Fix != "" {
		fmt.Fprintf(w, "%s  -> %s\n", indent, display.Printable(p.Fix))
	}
}

// describeWitnesses returns a text such as " (according to n1, n2, for 42s)", or "" if p has no witness.
func describeWitnesses(p problem.Problem) string {
	switch {
	case len(p.SeenBy) == 0:
		return ""
	case p.AgeSeconds == 0:
		return fmt.Sprintf(" (according to %s, just now)", formatNames(p.SeenBy))
	}
	return fmt.Sprintf(" (according to %s, for %s)", formatNames(p.SeenBy), display.Age(p.Age()))
}
