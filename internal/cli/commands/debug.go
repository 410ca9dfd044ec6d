package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/doctor"
	"github.com/meshkv/meshkv/internal/format/display"
)

func (a *app) debugCommand() *cobra.Command {
	var out string
	var filter memberFilter
	cmd := &cobra.Command{
		Use:   "debug [--out FILE|-] [--filter PATTERNS]",
		Short: "Collect diagnostics from all nodes into an archive",
		Long: "Collect diagnostics from all nodes into one archive: doctor's findings, status, metrics, settings, recent logs, stacks and\n" +
			"profiles. It contains no values, access tokens, join tokens or private keys. Settings, logs, metrics and profiles require admin permission on all\n" +
			"keyspaces; missing.txt lists what could not be collected. If interrupted, the command keeps what it has collected.",
		Example: "  meshkv debug --out meshkv-debug.tar.gz\n  kubectl exec meshkv-0 -- /meshkv debug --out - > meshkv-debug.tar.gz",
		Args:    exactArgs(),
		RunE:    func(cmd *cobra.Command, _ []string) error { return a.debug(cmd.Context(), out, filter) },
	}
	cmd.Flags().StringVar(&out, "out", "", "path of the .tar.gz archive, or - for stdout (default: meshkv-debug-TIME.tar.gz)")
	filter.addFlag(cmd, "collect settings, logs, metrics and profiles from")
	return a.clientFlagsWithTimeout(cmd, time.Minute, "stop collecting after this long, and keep the partial archive; 0 never stops")
}

func (a *app) debug(ctx context.Context, out string, filter memberFilter) (err error) {
	o := doctor.BundleOptions{
		Dialer: a.dialer(), Name: "meshkv-debug-" + time.Now().UTC().Format("20060102-150405"), DefaultDataDir: a.dataDir, Journal: a.sys.Journal,
	}
	var matched atomic.Bool
	o.Match = func(m client.Member) bool {
		matches := filter.matches(m)
		matched.CompareAndSwap(false, matches)
		return matches
	}
	defer func() {
		if err == nil && len(filter) > 0 && !matched.Load() {
			a.note("--filter " + filter.String() + " matched no member, so the archive has no settings, logs, metrics or profiles")
		}
	}()
	if out == "-" || a.isStdout(out) {
		if isTerminal(a.stdout) {
			return usererr.Usagef("refusing to write an archive to a terminal; redirect it: meshkv debug --out - > FILE")
		}
		stats, err := doctor.WriteBundle(ctx, a.stdout, o)
		if err != nil {
			return fmt.Errorf("write the archive: %w", err)
		}
		fmt.Fprintln(a.stderr, describeBundle("the archive", stats.Files, stats.Missing))
		return context.Cause(ctx)
	}
	out = cmp.Or(out, o.Name+".tar.gz")
	o.Name = strings.TrimSuffix(path.Base(out), ".tar.gz")
	f, err := os.OpenFile(out, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, os.ErrExist) {
		return usererr.Usagef("--out %s exists: choose another name, or remove it", out)
	}
	if err != nil {
		return usererr.Advised(fmt.Errorf("%w; choose another file with --out, or write to stdout with --out -", err))
	}
	defer f.Close()
	stats, err := doctor.WriteBundle(ctx, f, o)
	if err == nil {
		err = f.Close()
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", out, err)
	}
	if err := a.printDone(map[string]any{"file": out, "files": stats.Files, "missing": stats.Missing}, out,
		describeBundle(out, stats.Files, stats.Missing)); err != nil {
		return err
	}
	return context.Cause(ctx) // report an interruption, because the archive may be incomplete
}

func describeBundle(name string, files, missing int) string {
	text := name + " has " + display.Plural(files, "file")
	if missing > 0 {
		text += fmt.Sprintf("; %d could not be collected, see missing.txt in the archive", missing)
	}
	return text
}
