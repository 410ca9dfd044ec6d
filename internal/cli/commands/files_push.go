package commands

import (
	"bufio"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/files"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
	"github.com/meshkv/meshkv/internal/cli/listflag"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
)

// pushFlags are the flags that "files push" and "files rollback" share.
type pushFlags struct {
	dryRun, diff, showPrivate, yes bool
	stageList                      string
	files.DraftOptions
	files.PublishOptions
}

func (a *app) addPushFlags(cmd *cobra.Command, p *pushFlags) *cobra.Command {
	f := cmd.Flags()
	f.BoolVar(&p.dryRun, "dry-run", false, "print the diff and the stages, and change nothing")
	f.BoolVar(&p.diff, "diff", false, "print the changed lines of each file")
	f.StringVar(&p.stageList, "stages", "", "release the push in stages, given as numbers or percentages of all hosts, such as 1,25%,100%")
	f.StringVar(&p.Service, "service", "", "with --stages: a service that must stay healthy on every host of a stage")
	f.DurationVar(&p.HealthyFor, "healthy-for", 30*time.Second, "how long --service must stay healthy before the next stage starts")
	f.DurationVar(&p.Wait, "wait", time.Minute, "how long the hosts may take to apply the push, per stage, in addition to --healthy-for and the wait for the update of a TTL check; 0 does not wait, and requires a push without stages")
	f.BoolVar(&p.showPrivate, "show-private", false, "also print the changed lines of private keys, and of files that not every user may read")
	f.IntVar(&p.MinHosts, "min-hosts", 0, "publish nothing unless this many hosts are reachable, and fail unless this many apply the push")
	yesFlag(cmd, &p.yes)
	disableEnv(cmd, "service", "wait", "show-private")
	cmd.PreRunE = func(*cobra.Command, []string) (err error) {
		if p.Service == "" {
			p.HealthyFor = 0
		}
		switch {
		case p.Wait < 0 || p.HealthyFor < 0 || p.MinHosts < 0:
			return usererr.Usagef("--wait, --healthy-for and --min-hosts must not be negative")
		case p.MinHosts > 0 && p.Wait == 0:
			return usererr.Usagef("--min-hosts requires a positive --wait")
		case p.Service == "" && f.Changed("healthy-for"):
			return usererr.Usagef("--healthy-for requires --service")
		case p.stageList == "" && p.Service != "":
			return usererr.Usagef("--service requires --stages, such as --stages 1,100%%")
		case p.stageList == "":
			return nil
		case p.Wait == 0:
			return usererr.Usagef("--stages requires a positive --wait")
		}
		if p.Stages, err = plan.ParseStages(p.stageList); err != nil {
			return usererr.Usagef("--stages: %w", err)
		}
		return nil
	}
	return a.clientFlagsWithTimeout(cmd, 10*time.Second, filesTimeoutUsage)
}

func (a *app) filesPushCommand() *cobra.Command {
	var flags pushFlags
	var excludes []string
	cmd := &cobra.Command{
		Use:   "push DIR KS/NAME",
		Short: "Publish a directory, and wait for the hosts",
		Long: "Publish the files in DIR, except for .git and .meshkv, and wait until every reachable host has applied them.\n" +
			"No server is needed. If the push removes files, the command asks for confirmation on a terminal.\n\n" +
			"With --stages, the push widens only while every host so far runs it. Otherwise those hosts revert, and the command\n" +
			"fails with the host's name and output. If this command dies or is cut off, they revert within a minute.\n\n" +
			"-o json prints the fields push, changes (path, change, diff, private), stages, sent_chunks, sent_bytes, applied,\n" +
			"unreachable, drained and unchanged, and omits empty ones. The diff needs --diff or --dry-run, and includes private files.",
		Example: "  meshkv files push ./nginx deploy/nginx --dry-run\n" +
			"  meshkv files push ./nginx deploy/nginx --stages 1,25%,100% --service web",
		Args: exactArgs("DIR", "KS/NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if !isDirectory(args[0]) && isFilesAddress(args[0]) && isDirectory(args[1]) {
				return swappedArgs(cmd, args)
			}
			if err := plan.Excludes(excludes).Validate(); err != nil {
				return usererr.Usagef("--exclude: %w", err)
			}
			content, err := files.ReadDir(args[0], excludes...)
			if err != nil {
				return err
			}
			return a.withFiles(cmd.Context(), args[1], func(store *files.Store, node remote.Node) error {
				return a.publishFiles(cmd.Context(), store, node, content, flags)
			})
		},
	}
	listflag.Define(cmd.Flags(), &excludes, "exclude", nil, "omit the files and directories that match these patterns, such as .env,*.bak; a pattern with a slash matches from the top of DIR; hosts with --copy leave these paths as they are")
	cmd.Flags().BoolVar(&flags.IfChanged, "if-changed", false, "if the current push has the same files, publish nothing, and only wait for the hosts to run it")
	disableEnv(cmd, "exclude")
	return a.addPushFlags(cmd, &flags)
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
			return a.withFiles(cmd.Context(), args[0], func(store *files.Store, node remote.Node) error {
				content, from, err := store.Load(cmd.Context(), id)
				if err != nil {
					return err
				}
				fmt.Fprintf(a.stderr, "returning to the files of push %s\n", from.ID)
				return a.publishFiles(cmd.Context(), store, node, content, flags)
			})
		},
	}
	cmd.Flags().StringVar(&id, "to", "", "ID of the push to return to, as 'files history' lists it")
	disableEnv(cmd, "to")
	return a.addPushFlags(cmd, &flags)
}

type filesChangeJSON struct {
	Path    string   `json:"path"`
	Change  string   `json:"change"`
	Diff    []string `json:"diff,omitempty"`
	Private bool     `json:"private,omitempty"`
}

type filesResultJSON struct {
	Push        string            `json:"push,omitempty"`
	Changes     []filesChangeJSON `json:"changes"`
	Stages      [][]string        `json:"stages,omitempty"`
	SentChunks  int               `json:"sent_chunks"`
	SentBytes   int64             `json:"sent_bytes"`
	Applied     []string          `json:"applied,omitempty"`
	Unreachable []string          `json:"unreachable,omitempty"`
	Drained     []string          `json:"drained,omitempty"`
	Unchanged   bool              `json:"unchanged,omitempty"`
}

func (a *app) publishFiles(ctx context.Context, store *files.Store, node client.Caller, content *files.Content, flags pushFlags) error {
	a.signals.handleHangup()
	draft, err := store.Prepare(ctx, content, flags.DraftOptions)
	if err != nil {
		return err
	}
	a.note(draft.Notes...)
	if warning := store.MemoryWarning(ctx, node, draft); warning != "" {
		a.note("warning: " + warning)
	}
	doc := filesResultJSON{Changes: []filesChangeJSON{}, Stages: draft.Rollout.Stages, Unreachable: draft.Unreachable, Drained: draft.Drained, Unchanged: draft.Unchanged}
	for _, c := range draft.Changes {
		change := filesChangeJSON{Path: c.Path, Change: c.Kind()}
		if flags.dryRun || flags.diff {
			if change.Diff, change.Private, err = store.Diff(ctx, draft, c); err != nil {
				return err
			}
		}
		doc.Changes = append(doc.Changes, change)
	}
	if a.output == formatTable {
		if err := a.printFileChanges(doc.Changes, flags.showPrivate); err != nil {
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
	if len(doc.Drained) > 0 {
		progress("in maintenance, and left to take the push when it completes: " + plan.ListNames(doc.Drained))
	}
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
	return printPushResult(a, doc, r, flags.Wait > 0)
}

func printPushResult(a *app, doc filesResultJSON, r files.Result, waited bool) error {
	doc.Drained = append(doc.Drained, r.Drained...)
	doc.Unreachable = slices.Sorted(slices.Values(slices.Concat(doc.Unreachable, r.Lost)))
	doc.Push, doc.SentChunks, doc.SentBytes, doc.Applied = r.Push.ID, r.SentChunks, r.SentBytes, r.Applied
	text := fmt.Sprintf("push %s: %s, %s sent", r.Push.ID, display.Plural(r.Push.Files, "file"), display.Size(r.SentBytes))
	if doc.Unchanged {
		text = "nothing pushed: push " + r.Push.ID + " has the same files"
	}
	hosts := len(r.Applied) + len(doc.Unreachable) + len(doc.Drained)
	if waited && hosts == 0 {
		a.note("no host syncs this directory yet; check its name, or start 'meshkv files sync' on the hosts; --min-hosts makes this an error")
	} else if waited && 2*len(doc.Unreachable) >= hosts {
		a.note("at least half of the hosts are unreachable; --min-hosts makes this an error")
	}
	if waited {
		text += fmt.Sprintf(", live on %d of %s", len(r.Applied), display.Plural(hosts, "host"))
	}
	return a.printDone(doc, r.Push.ID, text)
}

func (a *app) printFileChanges(changes []filesChangeJSON, showPrivate bool) error {
	return a.buffered(func(w *bufio.Writer) error {
		for _, c := range changes {
			fmt.Fprintf(w, "%-7s %s\n", c.Change, display.Printable(c.Path))
			if c.Private && !showPrivate {
				c.Diff = []string{"private; --show-private prints the changes"}
			}
			for _, line := range c.Diff {
				fmt.Fprintln(w, "  "+display.Printable(strings.ReplaceAll(line, "\t", "    ")))
			}
		}
		return nil
	})
}
