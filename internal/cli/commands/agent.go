package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/meshkv/meshkv/internal/base/shortname"
	"github.com/meshkv/meshkv/internal/cli/agent"
	"github.com/meshkv/meshkv/internal/cli/packaged"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/trust/vault"
)

func (a *app) agentCommand() *cobra.Command {
	var (
		s      agent.Settings
		config string
		check  bool
	)
	cmd := &cobra.Command{
		Use:   "agent",
		Short: "Run a node",
		Long: "Run a node until SIGTERM or SIGINT, which stop it within --shutdown-timeout. It remains a member unless\n" +
			"--leave-on-terminate is set. A second signal stops it at once.\n" +
			"SIGHUP reloads the --config file, like 'meshkv reload'. Every flag can also be set in the\n" +
			"environment (MESHKV_DATA_DIR for --data-dir) or in the TOML file given by --config (data-dir = \"...\"). The command line\n" +
			"takes precedence over the environment, and the environment over the file.\n\n" +
			"On a host with the packaged service, use 'meshkv init' or 'meshkv join' instead.",
		Example: "  meshkv agent --init   # without the packaged service, as in a container\n" +
			"  meshkv agent --join TOKEN@HOST\n" +
			"  meshkv agent --name host-1 --data-dir data/host-1\n" +
			"  meshkv agent --name host-2 --data-dir data/host-2 --bind 127.0.0.1:7960 --http 127.0.0.1:7961 --join 127.0.0.1:7950",
		Args: func(cmd *cobra.Command, args []string) error {
			return cmp.Or(s.CheckUnquotedQuery(args), exactArgs()(cmd, args))
		},
		RunE: func(cmd *cobra.Command, _ []string) error {
			if !cmd.Flags().Changed("config") && s.Durability != "memory" {
				var unusable error
				config, unusable = a.impliedConfig(s.DataDir)
				switch {
				case unusable == nil:
				case check && !hasSettings(cmd.Flags()): // the file is all that there is to check
					config = a.service.Config
				default:
					fmt.Fprintf(a.stderr, "warning: ignoring %s, with which the service cannot start: %s\n", a.service.Config, display.OneLine(unusable.Error()))
				}
			}
			if check {
				return a.checkAgent(cmd, config, &s)
			}
			c, err := agent.LoadConfig(config, cmd.Flags())
			if err != nil {
				return err
			}
			o := a.agentOptions(cmd, s)
			o.Config = c
			o.QuietIfSecured = !cmd.Flags().Changed("log-level") && isTerminal(a.stderr) // on a terminal, show the welcome message instead of info logs
			return a.runAgent(cmd.Context(), o)
		},
	}
	cmd.Flags().StringVar(&config, "config", "", "TOML configuration file (default: /etc/meshkv.toml, if the agent uses the data directory of the packaged service)")
	cmd.Flags().BoolVar(&check, "check", false, "validate the settings, addresses, data directory and certificates, report all errors, and exit with code 0 or 2")
	s.AddFlags(cmd.Flags())
	disableEnv(cmd, "check")
	return cmd
}

// impliedConfig returns the configuration file of an agent without --config: the service's
// file if the agent uses the service's data directory, so that both run the same node.
// Otherwise it returns "", with an error if the service's file would apply but is unusable.
// dataDir is the value of --data-dir.
func (a *app) impliedConfig(dataDir string) (string, error) {
	if !a.service.HasConfig() || a.sys.CanSudo() && dataDir == "" && a.dataDir != packaged.StateDir {
		return "", nil // other users have their own default directory
	}
	dir := cmp.Or(dataDir, a.dataDir)
	s, err := agent.ReadSettings(a.service.Config)
	if err == nil && s.Name != "" {
		if v, _ := vault.OpenReadOnly(dir, time.Now); v != nil && v.ID().Name != shortname.Of(s.Name) { // Start reports an unreadable certificate
			err = fmt.Errorf("it names the node %s, but the certificate in %s is for %s", s.Name, dir, v.ID().Name)
		}
	}
	switch {
	case err != nil && dir == a.dataDir:
		return "", err
	case err != nil:
	case filepath.Clean(dir) == filepath.Clean(cmp.Or(s.DataDir, a.dataDir)), dataDir == "" && !agent.HasNode(dir):
		return a.service.Config, nil
	}
	return "", nil
}

// hasSettings reports whether the command line or the environment has a setting of the agent.
func hasSettings(flags *pflag.FlagSet) (found bool) {
	flags.Visit(func(f *pflag.Flag) { found = found || agent.IsSetting(f.Name) })
	return found
}

// agentOptions returns the options for an agent with the settings s. Call it after
// cmd's flags have been set from the command line and the environment.
func (a *app) agentOptions(cmd *cobra.Command, s agent.Settings) agent.Options {
	if !cmd.Flags().Changed("bind") {
		// Ignore the flag's default and let the node choose the address, because the
		// default is different for a secured (TLS) node.
		s.Bind = ""
	}
	o := agent.Options{Settings: s, DefaultDataDir: a.dataDir, LookupEnv: a.env, System: a.sys}
	// The unit passes --config. Without it, "meshkv agent" may still create an unsecured node in the service's directory.
	config := cmd.Flags().Lookup("config")
	o.Enrolled = config.Changed && a.service.Enrolled() && runsServiceNode(a.service, config.Value.String(), s.DataDir, a.dataDir)
	return o
}

// runsServiceNode reports whether an agent has the service's configuration file and data directory.
func runsServiceNode(service packaged.Service, config, dataDir, defaultDir string) bool {
	if path, err := filepath.Abs(config); err != nil || path != service.Config {
		return false
	}
	s, err := agent.ReadSettings(config) // the agent reports an invalid file
	return err == nil && filepath.Clean(cmp.Or(dataDir, defaultDir)) == filepath.Clean(cmp.Or(s.DataDir, defaultDir))
}

// runAgent runs an agent until it stops, and shows its startup progress on a terminal.
func (a *app) runAgent(ctx context.Context, o agent.Options) error {
	log := a.queueLog(o.Settings.LogFormat)
	progress := newStatusLine(a.stderr)
	o.Log, o.Reload = progress, a.signals.hangups()

	progress.show(truncateLine(o.Settings.EnrollmentStatus()))
	ag, err := agent.Start(ctx, o)
	progress.show("")
	if err != nil {
		return err
	}
	if err := ag.ExportDroppedLines(log.Dropped); err != nil {
		return errors.Join(err, ag.Stop(ctx))
	}
	if a.output == formatJSON {
		if err := a.printJSON(ag.Addresses()); err != nil {
			return errors.Join(err, ag.Stop(ctx))
		}
	}
	n := ag.Node()
	if n.Secured() {
		a.printWelcome(progress, n, o.Settings)
	}

	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if progress.terminal {
		wg.Go(func() {
			showStartupProgress(ctx, progress, n)
			if n.Secured() && ctx.Err() == nil {
				fmt.Fprintln(progress, "ready")
			}
		})
	}
	return ag.Run(ctx)
}

func (a *app) devCommand() *cobra.Command {
	var s agent.Settings
	cmd := &cobra.Command{
		Use:     "dev",
		Short:   "Run a single in-memory node for development",
		Long:    "Run a single node on the loopback interface until interrupted. Its data is lost when it stops.",
		Example: "  meshkv dev\n  meshkv dev --http 127.0.0.1:8951 --bind 127.0.0.1:8950",
		Args:    exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.dev(cmd.Context(), s)
		},
	}
	cmd.Flags().StringVar(&s.Name, "name", "dev", "name of the node")
	cmd.Flags().StringVar(&s.Bind, "bind", "127.0.0.1:7950", "HOST:PORT to listen on for traffic between nodes")
	cmd.Flags().StringVar(&s.HTTP, "http", "127.0.0.1:7951", "HOST:PORT to listen on for the client API")
	cmd.Flags().StringVar(&s.LogLevel, "log-level", "warn", "lowest level to log: debug, info, warn or error")
	cmd.Flags().StringVar(&s.LogFormat, "log-format", "text", "log format: text or json")
	return cmd
}

func (a *app) dev(ctx context.Context, s agent.Settings) error {
	a.queueLog(s.LogFormat)
	ag, err := agent.StartDev(ctx, agent.Options{Settings: s, Log: a.stderr, System: a.sys})
	if err != nil {
		return err
	}
	n := ag.Node()
	switch a.output {
	case formatJSON:
		err = a.printJSON(ag.Addresses())
	case formatRaw:
		_, err = fmt.Fprintf(a.stdout, "http://%s\n", n.APIAddr())
	default:
		_, err = fmt.Fprintf(a.stdout, "mesh  %s\nAPI   http://%s\n", n.MeshAddr(), n.APIAddr())
		where := ""
		if "http://"+n.APIAddr() != defaultAPIAddr {
			where = " --addr http://" + n.APIAddr()
		}
		fmt.Fprintf(a.stderr, "The node keeps its data in memory; Ctrl-C stops it. In another terminal:\n"+
			"  meshkv put demo/hello world%s\n  meshkv watch demo%s\n", where, where)
	}
	if err != nil {
		return errors.Join(err, ag.Stop(ctx))
	}
	return ag.Run(ctx)
}
