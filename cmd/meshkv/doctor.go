package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/doctor"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/problem"
)

func (a *app) doctorCommand() *cobra.Command {
	var dir, netDir string
	cmd := &cobra.Command{
		Use:   "doctor [--data-dir DIR]",
		Short: "Diagnose the cluster and this machine, and suggest fixes",
		Long: "Query every node, examine this machine, and print each problem with a suggested action. It checks:\n" +
			doctor.DescribeSubjects() + ".\n" +
			"On a host of the container network, it also runs the checks of 'meshkv net status'.\n" +
			"Nodes that cannot be reached directly are queried through the one at --addr. Most checks need admin permission.\n" +
			"Exit code 0: all is well; 1: something is wrong or could not be checked; 5: no node answers, and only this\n" +
			"machine was examined.",
		Example: "  meshkv doctor",
		Args:    exactArgs(),
		RunE:    func(cmd *cobra.Command, _ []string) error { return a.doctor(cmd.Context(), dir, netDir) },
	}
	cmd.Flags().StringVar(&dir, "data-dir", "", "data directory of the local node, in case that node does not respond")
	stateDirFlag(cmd, &netDir)
	return a.clientFlags(cmd)
}

func (a *app) doctor(ctx context.Context, dir, netDir string) error {
	e, err := doctor.Examine(ctx, doctor.Options{Dialer: a.dialer(), DataDir: dir, DefaultDataDir: a.dataDir})
	if e == nil {
		return err
	}
	problems := doctor.Diagnose(e)
	if err == nil {
		problems = append(problems, a.netProblems(ctx, netDir)...)
	}
	return cmp.Or(a.printFindings(e, problems), err)
}

// printFindings prints the findings, or that all is well. If there are problems, it
// returns errSilent to set the exit code.
func (a *app) printFindings(e *doctor.Survey, all []problem.Problem) error {
	type nodeJSON struct {
		Name  string `json:"name"`
		Asked bool   `json:"asked"`
		Error string `json:"error,omitempty"`

		Connection client.MemberConnection `json:"connection,omitempty"`
		Via        []string                `json:"via,omitempty"`
	}
	nodes, asked := []nodeJSON{}, 0
	for _, n := range e.Nodes {
		text := ""
		if n.Err != nil {
			text = display.OneLine(n.Err.Error())
		} else {
			asked++
		}
		nodes = append(nodes, nodeJSON{n.Name, n.Err == nil, text, n.Connection, n.Via})
	}
	well := len(all) == 0 && asked == len(nodes) && asked > 0
	switch a.output {
	case formatJSON:
		if err := a.printJSON(map[string]any{
			"well": well, "findings": doctor.Findings(all), "nodes": nodes, "checked": e.Checked(),
			"failure_tolerance": e.Cluster.FailureTolerance, "safe_to_stop": e.Cluster.SafeToStop, "undo": e.Reaches(),
		}); err != nil {
			return err
		}
	case formatRaw:
		for _, p := range all {
			fmt.Fprintf(a.stdout, "%s\t%s\t%s\t%s\n", problem.Kind(p), strings.Join(p.Nodes, ","), display.Printable(p.Cause), display.Printable(p.Fix))
		}
	default:
		if len(nodes) > longList && !well {
			fmt.Fprintf(a.stdout, "%d of %d nodes responded; %s\n", asked, len(nodes), display.Plural(len(all), "finding"))
		}
		printProblems(a.stdout, doctor.Summarize(all))
		if well {
			fmt.Fprintf(a.stdout, "all is well. Checked on %s: %s\n", display.Plural(asked, "node"), doctor.DescribeSubjects())
		}
		if reach := doctor.DescribeReach(e.Reaches()); reach != "" {
			fmt.Fprintln(a.stdout, "undo:", display.Printable(reach))
		}
		if tolerance := doctor.DescribeTolerance(e.Cluster); tolerance != "" {
			fmt.Fprintln(a.stdout, "failure tolerance:", tolerance)
		}
		for _, line := range e.DescribeConnections() {
			fmt.Fprintln(a.stdout, display.Printable(line))
		}
		nodes = slices.DeleteFunc(nodes, func(n nodeJSON) bool {
			return n.Asked || slices.ContainsFunc(all, func(p problem.Problem) bool { return slices.Contains(p.Nodes, n.Name) })
		})
		for _, n := range nodes[:min(len(nodes), longList)] {
			fmt.Fprintf(a.stderr, "%s could not be queried: %s\n", display.Printable(n.Name), n.Error)
		}
		if len(nodes) > longList {
			fmt.Fprintf(a.stderr, "and %d more: -o json shows all\n", len(nodes)-longList)
		}
	}
	if e.SkippedViews > 0 {
		fmt.Fprintf(a.stderr, "%s may see the members differently too, but doctor compares only a sample of member lists; 'meshkv reachability' compares all\n", display.Plural(e.SkippedViews, "more node"))
	}
	if !well && asked > 0 {
		return errSilent
	}
	return nil
}

// printProblems prints the cause of each problem, and its fix on a second line.
func printProblems(w io.Writer, all []problem.Problem) {
	for _, p := range all {
		fmt.Fprintf(w, "%s\n  -> %s\n", display.Printable(p.Cause), display.Printable(p.Fix))
	}
}
