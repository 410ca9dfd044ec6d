package commands

import (
	"bufio"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/files"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
	"github.com/meshkv/meshkv/internal/format/display"
)

// pushFlags are the flags that "files push" and "files rollback" share.
type pushFlags struct {
	dryRun, diff, yes bool
	stageList         string
	stages            []plan.Stage // parsed from stageList
	files.PublishOptions
}

func (a *app) addPushFlags(cmd *cobra.Command, p *pushFlags) *cobra.Command {
	f := cmd.Flags()
	f.BoolVar(&p.dryRun, "dry-run", false, "print the diff and the stages, and change nothing")
	f.BoolVar(&p.diff, "diff", false, "print the changed lines of each file")
	f.StringVar(&p.stageList, "stages", "", "release the push in stages, given as numbers or percentages of all hosts, such as 1,25%,100%")
	f.StringVar(&p.Service, "service", "", "with --stages: a service that must stay healthy on every host of a stage")
	f.DurationVar(&p.HealthyFor, "healthy-for", 30*time.Second, "how long --service must stay healthy before the next stage starts; choose more than the interval of its check")
	f.DurationVar(&p.Wait, "wait", time.Minute, "how long the hosts may take to apply the push, per stage, in addition to --healthy-for; 0 does not wait, and requires a push without stages")
	yesFlag(cmd, &p.yes)
	disableEnv(cmd, "service", "wait")
	cmd.PreRunE = func(*cobra.Command, []string) (err error) {
		if p.Service == "" {
			p.HealthyFor = 0
		}
		switch {
		case p.Wait < 0 || p.HealthyFor < 0:
			return usererr.Usagef("--wait and --healthy-for must not be negative")
		case p.Service == "" && f.Changed("healthy-for"):
			return usererr.Usagef("--healthy-for requires --service")
		case p.stageList == "" && p.Service != "":
			return usererr.Usagef("--service requires --stages, such as --stages 1,100%%")
		case p.stageList == "":
			return nil
		case p.Wait == 0:
			return usererr.Usagef("--stages requires a positive --wait")
		}
		if p.stages, err = plan.ParseStages(p.stageList); err != nil {
			return usererr.Usagef("--stages: %v", err)
		}
		return nil
	}
	return a.clientFlagsWithTimeout(cmd, 10*time.Second, filesTimeoutUsage)
}

func (a *app) filesPushCommand() *cobra.Command {
	var flags pushFlags
	return a.addPushFlags(&cobra.Command{
		Use:   "push DIR KS/NAME",
		Short: "Publish a directory, and wait for the hosts",
		Long: "Publish the files in DIR, except for .git and .meshkv, and wait until every reachable host has applied them.\n" +
			"No server is needed. If the push removes files, the command asks for confirmation on a terminal.\n\n" +
			"With --stages, the push widens only while every host so far runs it. Otherwise those hosts revert, and the command\n" +
			"fails with the host's name and output. If this command dies or is cut off, they revert within a minute.\n\n" +
			"-o json prints the fields push, changes (path, change, diff), stages, sent_chunks, sent_bytes, applied and unreachable.",
		Example: "  meshkv files push ./nginx deploy/nginx --dry-run\n" +
			"  meshkv files push ./nginx deploy/nginx --stages 1,25%,100% --service web",
		Args: exactArgs("DIR", "KS/NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if !isDirectory(args[0]) && isFilesAddress(args[0]) && isDirectory(args[1]) {
				return swappedArgs(cmd, args)
			}
			content, err := files.ReadDir(args[0])
			if err != nil {
				return err
			}
			if len(content.Private) > 0 {
				a.note("warning: a push does not keep file modes, so every user of a host can read these private files, " +
					"unless the mode of the host's directory or the umask of 'files sync' prevents it: " + plan.ListNames(content.Private))
			}
			return a.withFiles(cmd.Context(), args[1], func(store *files.Store) error {
				return a.publishFiles(cmd.Context(), store, content, flags)
			})
		},
	}, &flags)
}

func (a *app) filesRollbackCommand() *cobra.Command {
	var flags pushFlags
	var id string
	cmd := &cobra.Command{
		Use:   "rollback KS/NAME",
		Short: "Return to the files of an earlier push",
		Long: "Publish the files of an earlier push as a new push. By default, that is the newest complete push that a host has run\n" +
			"and whose files differ from the current ones, so a second rollback undoes the first.\n" +
			"The output is that of 'files push'.",
		Example: "  meshkv files rollback deploy/nginx\n  meshkv files rollback deploy/nginx --to 3fa1c29e",
		Args:    exactArgs("KS/NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.withFiles(cmd.Context(), args[0], func(store *files.Store) error {
				content, from, err := store.Load(cmd.Context(), id)
				if err != nil {
					return err
				}
				fmt.Fprintf(a.stderr, "returning to the files of push %s\n", from.ID)
				return a.publishFiles(cmd.Context(), store, content, flags)
			})
		},
	}
	cmd.Flags().StringVar(&id, "to", "", "ID of the push to return to, as 'files history' lists it")
	disableEnv(cmd, "to")
	return a.addPushFlags(cmd, &flags)
}

type filesChangeJSON struct {
	Path   string   `json:"path"`
	Change string   `json:"change"`
	Diff   []string `json:"diff,omitempty"`
}

type filesResultJSON struct {
	Push        string            `json:"push,omitempty"`
	Changes     []filesChangeJSON `json:"changes"`
	Stages      [][]string        `json:"stages,omitempty"`
	SentChunks  int               `json:"sent_chunks"`
	SentBytes   int64             `json:"sent_bytes"`
	Applied     []string          `json:"applied,omitempty"`
	Unreachable []string          `json:"unreachable,omitempty"`
}

func (a *app) publishFiles(ctx context.Context, store *files.Store, content *files.Content, flags pushFlags) error {
	a.signals.handleHangup()
	draft, err := store.Prepare(ctx, content, flags.stages)
	if err != nil {
		return err
	}
	doc := filesResultJSON{Changes: []filesChangeJSON{}, Stages: draft.Rollout.Stages, Unreachable: draft.Unreachable}
	for _, c := range draft.Changes {
		change := filesChangeJSON{Path: c.Path, Change: c.Kind()}
		if flags.dryRun || flags.diff {
			if change.Diff, err = store.Diff(ctx, draft, c); err != nil {
				return err
			}
		}
		doc.Changes = append(doc.Changes, change)
	}
	if a.output == formatTable {
		if err := a.printFileChanges(doc.Changes); err != nil {
			return err
		}
	}
	progress := func(line string) { fmt.Fprintln(a.stderr, display.Printable(display.OneLine(line))) }
	reportUnreachable := func(hosts []string) {
		if len(hosts) > 0 {
			progress("unreachable, and left to take the push later if it completes: " + plan.ListNames(hosts))
		}
	}
	reportUnreachable(doc.Unreachable)
	if flags.dryRun {
		for i := range doc.Stages {
			progress(draft.Rollout.Describe(i))
		}
		return a.printDone(doc, display.Int(len(doc.Changes)), "dry run: "+display.Plural(len(doc.Changes), "file")+" would change")
	}
	if removed := slices.DeleteFunc(slices.Clone(draft.Changes), func(c plan.Change) bool { return c.New != nil }); len(removed) > 0 {
		warning := fmt.Sprintf("This removes %s from every host; 'meshkv files rollback' can undo it.", display.Plural(len(removed), "file"))
		if err := a.confirmOnTerminal(ctx, flags.yes, warning, "yes"); err != nil {
			return err
		}
	}
	flags.Progress = progress
	r, err := store.Publish(ctx, draft, flags.PublishOptions)
	if err != nil {
		return err
	}
	reportUnreachable(r.Lost)
	doc.Unreachable = slices.Sorted(slices.Values(slices.Concat(doc.Unreachable, r.Lost)))
	doc.Push, doc.SentChunks, doc.SentBytes, doc.Applied = r.Push.ID, r.SentChunks, r.SentBytes, r.Applied
	text := fmt.Sprintf("push %s: %s, %s sent", r.Push.ID, display.Plural(r.Push.Files, "file"), display.Size(r.SentBytes))
	if flags.Wait > 0 && len(r.Applied)+len(doc.Unreachable) == 0 {
		a.note("no host syncs this directory yet; check its name, or start 'meshkv files sync' on the hosts")
	}
	if flags.Wait > 0 {
		text += fmt.Sprintf(", live on %d of %s", len(r.Applied), display.Plural(len(r.Applied)+len(doc.Unreachable), "host"))
	}
	return a.printDone(doc, r.Push.ID, text)
}

func (a *app) printFileChanges(changes []filesChangeJSON) error {
	return a.buffered(func(w *bufio.Writer) error {
		for _, c := range changes {
			fmt.Fprintf(w, "%-7s %s\n", c.Change, display.Printable(c.Path))
			for _, line := range c.Diff {
				fmt.Fprintln(w, "  "+display.Printable(strings.ReplaceAll(line, "\t", "    ")))
			}
		}
		return nil
	})
}
