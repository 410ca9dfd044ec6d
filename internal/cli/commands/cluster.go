package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/setting"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/doctor"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/cli/notes"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/problem"
)

func (a *app) membersCommand() *cobra.Command {
	var filter memberFilter
	cmd := &cobra.Command{
		Use:     "members [--filter PATTERNS]",
		Short:   "List the cluster's members as the target node sees them",
		Example: "  meshkv members\n  meshkv members --filter failed\n  meshkv members --filter 'web-*,eu-west-1a'",
		Args:    exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.withNode(cmd.Context(), func(ctx context.Context, c remote.Node) error {
				members, err := c.Members(ctx)
				if err != nil {
					return fmt.Errorf("members: %w", err)
				}
				counts := make(map[client.MemberStatus]int)
				for _, m := range members {
					counts[m.Status]++
				}
				total := len(members)
				members = slices.DeleteFunc(members, func(m client.Member) bool { return !filter.matches(m) })
				if a.output == formatTable && (total > longList || len(filter) > 0) { // on stderr, so that stdout remains a table
					fmt.Fprintf(a.stderr, "%s: %s; %d listed\n", display.Plural(total, "member"), display.MemberCounts(counts), len(members))
				}
				return a.printMembers(members)
			})
		},
	}
	filter.addFlag(cmd, "list")
	return a.clientFlags(cmd)
}

func (a *app) printMembers(members []client.Member) error {
	switch a.output {
	case formatJSON:
		return a.printJSON(struct {
			Members []client.Member `json:"members"`
		}{append([]client.Member{}, members...)})
	case formatRaw:
		for _, m := range members {
			fmt.Fprintln(a.stdout, m.Name)
		}
		return nil
	}
	header := []string{"NAME", "STATUS", "ADDRESS", "API", "ZONE", "ROLES", "RTT"}
	if slices.ContainsFunc(members, func(m client.Member) bool { return len(m.Via) > 0 }) {
		header = append(header, "VIA")
	}
	columns, now := len(header), time.Now()
	if slices.ContainsFunc(members, func(m client.Member) bool { return display.MemberNote(m, now) != "" }) {
		header = append(header, "NOTE") // last, because scripts read the other columns by position
	}
	t := display.NewTable(a.stdout, header...)
	for _, m := range members {
		row := []string{m.Name, string(m.Status), m.Addr, m.APIAddr, m.Zone, strings.Join(m.Roles, ","), display.Duration(m.RTT), strings.Join(m.Via, ",")}
		t.Row(append(row[:columns], display.MemberNote(m, now))[:len(header)]...)
	}
	return t.Flush()
}

func (a *app) digestCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "digest KS",
		Short:   "Print a hash of a keyspace's contents, to compare nodes",
		Example: "  meshkv digest config\n  meshkv digest config --addr 10.0.0.2",
		Args:    exactArgs("KS"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := keypath.CheckKeyspace(args[0]); err != nil {
				return err
			}
			return a.withNodeAndKeyspace(cmd.Context(), args[0], func(ctx context.Context, c remote.Node, ks client.Keyspace) error {
				d, err := ks.Digest(ctx)
				if err != nil {
					return fmt.Errorf("digest: %w", err)
				}
				if d.Entries == 0 { // a mistyped name has the same digest at every node
					a.note(notes.Lookup(ctx, c, args[0]).Absent())
				}
				switch a.output {
				case formatJSON:
					return a.printJSON(d)
				case formatRaw:
					_, err := fmt.Fprintln(a.stdout, d.Digest)
					return err
				}
				t := display.NewTable(a.stdout, "KEYSPACE", "DIGEST", "CLOCK", "ENTRIES")
				t.Row(d.Keyspace, d.Digest, d.Clock, display.Int(d.Entries))
				return t.Flush()
			})
		},
	}
	return a.clientFlags(cmd)
}

// waitInterval is how often "meshkv wait" polls the node.
const waitInterval = 100 * time.Millisecond

// An unmet describes the first condition of a wait that is not met. Its text is empty if all are.
type unmet struct {
	text     string
	progress string // an optional line that replaces text while the command waits
	cause    error  // why the node did not answer, or nil
	fix      string // optional advice for a timeout, in place of a larger --timeout
}

// askDoctor is the advice for a condition that may need a repair.
const askDoctor = "'meshkv doctor' shows what to repair; if servers are still starting, a larger --timeout allows more time"

// unanswered returns the unmet condition for a failure to ask the node.
func unanswered(err error) unmet {
	text := display.OneLine(setting.ForCLI(err).Error())
	if errors.As(err, new(remote.UnreachableError)) {
		text = "a connection: " + text
	}
	return unmet{text: text, cause: err}
}

func (a *app) waitCommand() *cobra.Command {
	var synced string
	var safeToStop bool
	cmd := &cobra.Command{
		Use:   "wait [--synced KS] [--safe-to-stop] [--timeout D]",
		Short: "Wait until a node is ready, in sync, or safe to stop",
		Long: "Wait until the node answers and is ready. With --synced KS, also wait until that keyspace exists and all live\n" +
			"nodes have the same writes and contents; for a strong keyspace, all its live servers. With --safe-to-stop, also\n" +
			"wait until any one server can be taken down: every Raft group survives one more failure, and no voter is being\n" +
			"replaced. Exits with 124 after --timeout. A node that is cut off from its cluster is not ready.",
		Example: "  meshkv wait --timeout 1m\n  meshkv wait --synced config\n  meshkv wait --safe-to-stop",
		Args:    exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if synced != "" {
				if err := keypath.CheckKeyspace(synced); err != nil {
					return err
				}
			}
			return a.wait(cmd.Context(), synced, safeToStop)
		},
	}
	cmd.Flags().StringVar(&synced, "synced", "", "also wait until this keyspace is equal on all live nodes")
	cmd.Flags().BoolVar(&safeToStop, "safe-to-stop", false, "also wait until the cluster can tolerate stopping one more server")
	return a.clientFlags(cmd)
}

func (a *app) wait(ctx context.Context, keyspace string, safeToStop bool) error {
	outer := ctx
	ctx, cancel := a.deadline(ctx)
	defer cancel()
	ticker := time.NewTicker(waitInterval)
	defer ticker.Stop()
	start := time.Now()
	reason := unmet{text: "a response from the node"}
	progress := newStatusLine(a.stderr)
	defer progress.show("")
	for {
		a.preferSocket() // the node may have opened its socket since the last poll
		pending, err := a.pollWait(ctx, keyspace, safeToStop)
		switch {
		case err != nil:
			return err
		case pending.text == "":
			progress.show("")
			return a.printWaited(keyspace, safeToStop, time.Since(start))
		// After the deadline, a poll only reports a timeout. Keep the previous reason,
		// which is more useful.
		case (!expired(ctx) || strings.HasPrefix(pending.text, remote.NoAnswer)) && pending.text != reason.text:
			reason = pending
			progress.show(truncateLine(cmp.Or(pending.progress, "waiting: "+pending.text)))
		}
		select {
		case <-ctx.Done():
			if err := context.Cause(outer); err != nil {
				return err
			}
			return reason.timedOut(a.timeout, a.startAdvice)
		case <-ticker.C:
		}
	}
}

// timedOut returns the error of a wait that has ended on u. It has the advice of the cause, but
// not its class, which would change the exit code.
func (u unmet) timedOut(after time.Duration, startAdvice func() string) error {
	err := fmt.Errorf("%w after %v, waiting for: %s", client.ErrTimeout, after, u.text)
	if errors.As(u.cause, new(remote.UnreachableError)) { // more time would not start the node
		classes := errors.Join(err, client.ErrUnavailable)
		if errors.Is(u.cause, fs.ErrPermission) {
			classes = errors.Join(classes, fs.ErrPermission)
		}
		return &usererr.Error{Text: err.Error() + "; " + startAdvice(), Cause: classes}
	}
	if fix, ok := usererr.Fix(u.cause); ok {
		return usererr.WithFix(err, fix)
	}
	if u.fix != "" {
		return usererr.WithFix(err, u.fix)
	}
	return err
}

// expired reports whether ctx is done or its deadline has passed. A dial can fail on
// the deadline slightly before ctx.Err reports it.
func expired(ctx context.Context) bool {
	deadline, ok := ctx.Deadline()
	return ctx.Err() != nil || ok && !time.Now().Before(deadline)
}

func (a *app) printWaited(keyspace string, safeToStop bool, took time.Duration) error {
	switch {
	case a.output == formatJSON:
		return a.printJSON(struct {
			Ready  bool    `json:"ready"`
			Synced string  `json:"synced,omitempty"`
			Safe   bool    `json:"safe_to_stop,omitempty"`
			Waited float64 `json:"waited_ms"`
		}{true, keyspace, safeToStop, display.Millis(took)})
	case a.output == formatRaw:
		return nil
	case safeToStop:
		_, err := fmt.Fprintln(a.stdout, "safe to stop a server")
		return err
	case keyspace == "":
		_, err := fmt.Fprintln(a.stdout, "ready")
		return err
	}
	_, err := fmt.Fprintf(a.stdout, "%s is equal on all live nodes\n", keyspace)
	return err
}

// pollWait checks the conditions of "meshkv wait" once. An unreachable node counts as an
// unmet condition. An error is returned only for problems that waiting cannot fix.
func (a *app) pollWait(ctx context.Context, keyspace string, safeToStop bool) (unmet, error) {
	if _, err := remote.ParseAddrs(a.addr); err != nil {
		return unmet{}, err
	}
	c, err := a.dialer().Connect(ctx)
	if err != nil {
		return unanswered(err), nil
	}
	defer c.Close()
	st, err := c.Status(ctx)
	switch {
	case err != nil:
		return unanswered(err), nil
	case !st.Ready:
		return unmet{text: "the node is not ready: " + problem.WhyNotReady(st.NotReady), progress: bootstrapProgress(st), fix: askDoctor}, nil
	case safeToStop && !st.SafeToStop:
		why, err := whyUnsafe(st)
		return unmet{text: why, fix: askDoctor}, err
	case keyspace == "":
		return unmet{}, nil
	}
	synced := a.dialer().CompareReplicas(ctx, c, st, keyspace)
	if synced.Pending == "" && len(synced.Skipped) > 0 {
		a.note(fmt.Sprintf("not compared, because %s cannot reach them: %s", st.Name, plan.ListNames(synced.Skipped)))
	}
	return unmet{text: synced.Pending, progress: bootstrapProgress(st)}, nil
}

// whyUnsafe explains why st.SafeToStop is false. It returns an error if the node's
// version is too old to report SafeToStop.
func whyUnsafe(st client.Status) (string, error) {
	switch {
	case st.Health != nil:
		return "it is not safe to stop a server: " + strings.Join(st.Health.Reasons, "; "), nil
	case doctor.IsRedacted(st):
		return "it is not safe to stop a server; to see the reasons, use an access token with admin permission on all keyspaces (*)", nil
	}
	return "", fmt.Errorf("wait: %s runs version %s, which does not report whether a server can be stopped; use --addr to ask an upgraded server", display.Printable(st.Name), display.Printable(st.Version))
}
