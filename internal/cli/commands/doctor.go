package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/fanout"
	"github.com/meshkv/meshkv/internal/cli/doctor"
	"github.com/meshkv/meshkv/internal/cli/files"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/node/holdings"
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
			"The symptoms of a problem are listed under it. A note describes a setup that works, but needs attention.\n" +
			"Exit code 0: all is well, or there are only notes; 1: something is wrong or could not be checked; 5: no node\n" +
			"answers, and only this machine was examined.",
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
	notes := doctor.Notes(e, problems)
	if err == nil {
		problems = append(problems, a.netProblems(ctx, netDir)...)
		if !doctor.IsRedacted(e.Cluster) {
			notes = append(notes, pushNotes(ctx, a.dialer())...)
		}
	}
	report := doctor.NewReport(e, problems, notes)
	switch a.output {
	case formatJSON:
		if err := a.printJSON(report); err != nil {
			return err
		}
	case formatRaw:
		report.WriteRaw(a.stdout, a.stderr)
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

// pushCheckTimeout limits the search for failed pushes, which waits for the replicas of the
// keyspaces that the node does not have.
const pushCheckTimeout = 3 * time.Second

// pushNotes returns doctor's notes about the hosts that have failed to apply a push. Such a host
// keeps running its earlier files.
func pushNotes(ctx context.Context, d *remote.Dialer) (notes []problem.Problem) {
	ctx, cancel := context.WithTimeout(ctx, pushCheckTimeout)
	defer cancel()
	var failures []files.Failure
	err := d.Do(ctx, func(ctx context.Context, c remote.Node) (err error) {
		failures, err = findFailedPushes(ctx, c)
		return err
	})
	for _, f := range failures {
		notes = append(notes, problem.Problem{
			Code: problem.PushFailed, Subject: f.Directory.String(), Nodes: f.Hosts,
			Cause: fmt.Sprintf("push %s of %s has failed on %s", f.Push, f.Directory, plan.ListNames(f.Hosts)),
			Fix:   fmt.Sprintf("'meshkv files status %s' shows why; correct the files or the hosts, and push again", f.Directory),
		})
	}
	if err != nil {
		notes = append(notes, problem.Problem{
			Code: problem.Unchecked, Cause: "doctor could not check all pushes: " + display.OneLine(err.Error()), Fix: "run doctor at a node that replicates all keyspaces",
		})
	}
	return notes
}

// findFailedPushes searches all eventual keyspaces. Despite an error, it returns what it has found.
func findFailedPushes(ctx context.Context, c remote.Node) ([]files.Failure, error) {
	keyspaces, err := c.Keyspaces(ctx)
	if err != nil {
		return nil, err
	}
	found, errs := make([][]files.Failure, len(keyspaces)), make([]error, len(keyspaces))
	wg := fanout.New(remote.MaxConcurrentQueries)
	for i, k := range keyspaces {
		if k.Mode != modeEventual || holdings.IsSystem(k.Name) {
			continue
		}
		wg.Go(func() {
			var err error
			if found[i], err = files.Failures(ctx, c, k.Name, pushCheckTimeout); err != nil && !errors.Is(err, client.ErrNotFound) { // the keyspace may have just been removed
				errs[i] = fmt.Errorf("keyspace %s: %w", k.Name, err)
			}
		})
	}
	wg.Wait()
	return slices.Concat(found...), cmp.Or(errs...)
}
