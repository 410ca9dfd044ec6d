package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/files"
	"github.com/meshkv/meshkv/internal/format/display"
)

// syncFlags are the flags of "files sync".
type syncFlags struct {
	check, reload, metricsAddr string
	commandTimeout             time.Duration
	files.SyncOptions
}

func (a *app) filesSyncCommand() *cobra.Command {
	var flags syncFlags
	cmd := &cobra.Command{
		Use:   "sync KS/NAME DIR",
		Short: "Keep a local directory equal to the newest push",
		Long: "Keep DIR equal to the newest push that is released to this host, until interrupted. If the check or the reload\n" +
			"fails, the previous files stay or return. While the node is down, empty or cut off, DIR keeps its files.\n\n" +
			"With --copy, sync writes ordinary files with their modes, one after the other, so a program that watches DIR can\n" +
			"briefly see a mix of two pushes. It adopts existing files, and saves the originals in the state directory.\n" +
			"Without --copy, the files are symbolic links that all switch at once, and existing files are never changed.",
		Example: "  meshkv files sync deploy/nginx /etc/nginx --copy --check 'nginx -t' --reload 'nginx -s reload'\n" +
			"  meshkv files sync deploy/nginx /etc/nginx --copy --once",
		Args: exactArgs("KS/NAME", "DIR"),
		RunE: func(cmd *cobra.Command, args []string) error {
			source, err := files.ParseAddress(args[0])
			switch err = cmp.Or(err, cmp.Or(a.envErrors...)); { // the root command leaves these to a command with --check
			case !isFilesAddress(args[0]) && isFilesAddress(args[1]):
				return swappedArgs(cmd, args)
			case err != nil:
				return err
			case strings.Contains(flags.Host, "/") || flags.Host != display.Printable(flags.Host):
				return usererr.Usagef("--host %q must be printable, and have no slash", flags.Host)
			case flags.commandTimeout <= 0:
				return usererr.Usagef("--command-timeout must be positive")
			}
			a.signals.handleHangup()
			flags.Source, flags.Dir, flags.Dial, flags.Timeout = source, args[1], a.dialForSync, a.timeout
			flags.Disk.StateDir = cmp.Or(flags.Disk.StateDir, defaultFilesStateDir(a.env))
			flags.Logger = slog.New(slog.NewTextHandler(a.stderr, nil))
			return flags.run(cmd.Context())
		},
	}
	f := cmd.Flags()
	f.BoolVar(&flags.Disk.Copy, "copy", false, "write ordinary files with their modes, adopt existing ones, and let the check see the candidate at DIR")
	f.StringVar(&flags.Disk.StateDir, "copy-state", "", "where sync keeps the mode of DIR and, with --copy, its state and the originals (default: /var/lib/meshkv-files for root, otherwise ~/.local/state/meshkv-files)")
	f.BoolVar(&flags.Once, "once", false, "apply the newest complete push, and exit")
	f.StringVar(&flags.check, "check", "", "shell command that must succeed before a push goes live; its working directory holds the candidate files")
	f.StringVar(&flags.reload, "reload", "", "shell command to run in DIR after the files have changed; if it fails, the previous files return")
	f.DurationVar(&flags.commandTimeout, "command-timeout", 30*time.Second, "kill a check or reload after this long, and count it as failed")
	f.StringVar(&flags.Host, "host", "", "name of this host in stages and in 'files status' (default: the name of the node)")
	f.StringVar(&flags.metricsAddr, "metrics-addr", "", "serve Prometheus metrics at this HOST:PORT, without authentication")
	disableEnv(cmd, "once")
	return a.clientFlagsWithTimeout(cmd, time.Minute, "with --once: how long to wait for the node and the push's data; 0 never gives up")
}

// defaultFilesStateDir returns "" if the user has no home directory.
func defaultFilesStateDir(env func(string) (string, bool)) string {
	const name = "meshkv-files"
	state, _ := env("XDG_STATE_HOME")
	home, _ := env("HOME")
	switch {
	case os.Geteuid() == 0:
		return filepath.Join("/var/lib", name)
	case state != "":
		return filepath.Join(state, name)
	case home != "":
		return filepath.Join(home, ".local/state", name)
	}
	return ""
}

func (f syncFlags) run(ctx context.Context) error {
	f.Check, f.Reload = files.Shell(f.Logger, f.check, f.commandTimeout), files.Shell(f.Logger, f.reload, f.commandTimeout)
	if f.Disk.Copy {
		if check, err := files.ShellAt(ctx, f.Logger, f.check, f.commandTimeout, f.Dir); err == nil {
			f.Check = check
		} else {
			f.Warning = "the check cannot see the candidate at the directory's own path, so it must use relative paths or $PWD"
			f.Logger.Warn(f.Warning, "err", err)
		}
	}
	if f.metricsAddr != "" {
		listener, err := net.Listen("tcp", f.metricsAddr)
		if err != nil {
			return fmt.Errorf("--metrics-addr: %w", err)
		}
		f.Metrics = new(files.Metrics)
		server := &http.Server{Handler: f.Metrics, ReadTimeout: 10 * time.Second, WriteTimeout: 10 * time.Second}
		var serving sync.WaitGroup
		defer serving.Wait()
		defer server.Close()
		serving.Go(func() {
			if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
				f.Logger.Error("stopped serving metrics", "err", err)
			}
		})
	}
	return files.Sync(ctx, f.SyncOptions)
}

// dialForSync looks for the local node again, because its socket may not have existed at the start.
func (a *app) dialForSync(ctx context.Context) (files.Node, error) {
	a.preferSocket()
	c, err := a.dialer().Connect(ctx)
	if err != nil {
		return nil, err
	}
	node, ok := c.(files.Node)
	if !ok {
		c.Close()
		return nil, fmt.Errorf("the connection to %s does not support holds", a.addr)
	}
	return node, nil
}
