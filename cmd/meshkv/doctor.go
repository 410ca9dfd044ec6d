package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/internal/cli/doctor"
	"github.com/meshkv/meshkv/internal/format/display"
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
	findings := doctor.Diagnose(e)
	if err == nil {
		findings = append(findings, a.netFindings(ctx, netDir)...)
	}
	return cmp.Or(a.printFindings(e, findings), err)
}

// printFindings prints the findings, or that all is well. If there are problems, it
// returns errSilent to set the exit code.
func (a *app) printFindings(e *doctor.Survey, all []doctor.Finding) error {
	type nodeJSON struct {
		Name  string `json:"name"`
		Asked bool   `json:"asked"`
		Error string `json:"error,omitempty"`
	}
	nodes, asked := []nodeJSON{}, 0
	for _, n := range e.Nodes {
		text := ""
		if n.Err != nil {
			text = display.OneLine(n.Err.Error())
		} else {
			asked++
		}
		nodes = append(nodes, nodeJSON{n.Name, n.Err == nil, text})
	}
	well := len(all) == 0 && asked == len(nodes) && asked > 0
	switch a.output {
	case formatJSON:
		if err := a.printJSON(map[string]any{
			"well": well, "findings": append([]doctor.Finding{}, all...), "nodes": nodes, "checked": e.Checked(),
			"failure_tolerance": e.Cluster.FailureTolerance, "safe_to_stop": e.Cluster.SafeToStop,
		}); err != nil {
			return err
		}
	case formatRaw:
		for _, f := range all {
			fmt.Fprintf(a.stdout, "%s\t%s\t%s\t%s\n", f.Kind, strings.Join(f.Nodes, ","), display.Printable(f.Problem), display.Printable(f.Action))
		}
	default:
		for _, f := range all {
			fmt.Fprintf(a.stdout, "%s\n  -> %s\n", display.Printable(f.Problem), display.Printable(f.Action))
		}
		if well {
			fmt.Fprintf(a.stdout, "all is well. Checked on %s: %s\n", display.Plural(asked, "node"), doctor.DescribeSubjects())
		}
		if tolerance := doctor.DescribeTolerance(e.Cluster); tolerance != "" {
			fmt.Fprintln(a.stdout, "failure tolerance:", tolerance)
		}
		for _, n := range nodes {
			if !n.Asked && !slices.ContainsFunc(all, func(f doctor.Finding) bool { return slices.Contains(f.Nodes, n.Name) }) {
				fmt.Fprintf(a.stderr, "%s could not be queried: %s\n", display.Printable(n.Name), n.Error)
			}
		}
	}
	if !well && asked > 0 {
		return errSilent
	}
	return nil
}
