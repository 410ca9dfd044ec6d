package commands

import (
	"context"
	"fmt"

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
	problems := doctor.Diagnose(e)
	if err == nil {
		problems = append(problems, a.netProblems(ctx, netDir)...)
	}
	report := doctor.NewReport(e, problems)
	switch a.output {
	case formatJSON:
		if err := a.printJSON(report); err != nil {
			return err
		}
	case formatRaw:
		report.WriteRaw(a.stdout)
	default:
		report.WriteText(a.stdout, a.stderr)
	}
	if e.SkippedViews > 0 {
		fmt.Fprintf(a.stderr, "%s may see the members differently too, but doctor compares only a sample of member lists; 'meshkv reachability' compares all\n", display.Plural(e.SkippedViews, "more node"))
	}
	if !report.Well && report.Responded() > 0 {
		return errSilent
	}
	return err
}
