package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/agents"
)

const mergedUndo = "undo with merged histories"

// runMerged measures an undo at an agent that was down while all the data was written and deleted. Only the records that it
// borrows from its peer can bring the data back.
func (r *results) runMerged(ctx context.Context, binary string, d dataset, size int) error {
	cluster, err := agents.New(ctx, agents.Options{Binary: binary, Agents: 2, Flags: agentFlags})
	if err != nil {
		return err
	}
	defer cluster.Close()
	export, err := d.write(cluster.Dir, size)
	if err != nil {
		return err
	}
	if err := cluster.Start(ctx); err != nil {
		return err
	}
	lender, borrower := cluster.Agents[0], cluster.Agents[1]
	if _, err := cpuOf(ctx, lender, "put ks/marker 1"); err != nil {
		return err
	}
	if err := errors.Join(cluster.AwaitReady(ctx, "ks"), borrower.Stop()); err != nil {
		return err
	}
	if _, err := cpuOf(ctx, lender, "import ks "+export); err != nil {
		return err
	}
	want, err := lender.Run(ctx, "export", "ks")
	if err != nil {
		return err
	}
	before := time.Now().UTC().Format(time.RFC3339Nano)
	if _, err := cpuOf(ctx, lender, deleteAll); err != nil {
		return err
	}
	if err := cluster.Start(ctx); err != nil {
		return err
	}
	if err := errors.Join(cluster.AwaitReady(ctx, "ks"), wait.Sleep(ctx, 3*time.Second)); err != nil { // until both are idle
		return err
	}
	seconds, err := cpuDuring(ctx, cluster.Agents, func() error {
		err := run(ctx, borrower, "undo ks --since "+before+"@"+borrower.Name)
		if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == 1 {
			return nil // the downtime is a gap in the borrower's history; the export below checks the result
		}
		return err
	})
	if err != nil {
		return err
	}
	r.cpu[mergedUndo] = append(r.cpu[mergedUndo], seconds)
	if err := errors.Join(r.notePeak(borrower), r.notePeak(lender)); err != nil {
		return err
	}
	restored, err := borrower.Run(ctx, "export", "ks")
	if got, want := strings.Count(restored, "\n"), strings.Count(want, "\n"); err == nil && got != want {
		err = fmt.Errorf("the export after the undo has %d lines, want %d", got, want)
	}
	return err
}
