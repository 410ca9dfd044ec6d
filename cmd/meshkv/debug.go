package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/doctor"
	"github.com/meshkv/meshkv/internal/format/display"
)

func (a *app) debugCommand() *cobra.Command {
	var out string
	var filter memberFilter
	cmd := &cobra.Command{
		Use:   "debug [--out FILE] [--filter PATTERNS]",
		Short: "Collect diagnostics from all nodes into an archive",
		Long: "Collect diagnostics from all nodes into one archive: doctor's findings, status, metrics, settings, recent logs, stacks and\n" +
			"profiles. It contains no values, tokens or private keys. Settings, logs, metrics and profiles require admin permission on all\n" +
			"keyspaces; missing.txt lists what could not be collected. If interrupted, the command keeps what it has collected.",
		Example: "  meshkv debug --out meshkv-debug.tar.gz",
		Args:    exactArgs(),
		RunE:    func(cmd *cobra.Command, _ []string) error { return a.debug(cmd.Context(), out, filter) },
	}
	cmd.Flags().StringVar(&out, "out", "", "path of the .tar.gz archive (default: meshkv-debug-TIME.tar.gz)")
	filter.addFlag(cmd, "collect settings, logs, metrics and profiles from")
	return a.clientFlagsWithTimeout(cmd, time.Minute, "stop collecting after this long, and keep the partial archive; 0 never stops")
}

func (a *app) debug(ctx context.Context, out string, filter memberFilter) error {
	if out == "" {
		out = "meshkv-debug-" + time.Now().UTC().Format("20060102-150405") + ".tar.gz"
	}
	f, err := os.OpenFile(out, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, os.ErrExist) {
		return usererr.Usagef("--out %s exists: choose another name, or remove it", out)
	}
	if err != nil {
		return err
	}
	defer f.Close()
	stats, err := doctor.WriteBundle(ctx, f, doctor.BundleOptions{
		Dialer: a.dialer(), Name: strings.TrimSuffix(path.Base(out), ".tar.gz"), DefaultDataDir: a.dataDir, Journal: a.sys.journal, Match: filter.matches,
	})
	if err == nil {
		err = f.Close()
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", out, err)
	}
	missing := ""
	if stats.Missing > 0 {
		missing = fmt.Sprintf("; %d could not be collected, see missing.txt in the archive", stats.Missing)
	}
	if err := a.printDone(map[string]any{"file": out, "files": stats.Files, "missing": stats.Missing}, out,
		fmt.Sprintf("%s has %s%s", out, display.Plural(stats.Files, "file"), missing)); err != nil {
		return err
	}
	return context.Cause(ctx) // report an interruption, because the archive may be incomplete
}
