package commands

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/internal/cli/agent"
	"github.com/meshkv/meshkv/internal/cli/demo"
	"github.com/meshkv/meshkv/internal/format/display"
)

func (a *app) demoCommand() *cobra.Command {
	var (
		nodes    int
		tour     bool
		logLevel string
	)
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Try a cluster with sample data in one process, and inject faults",
		Long: "Start a cluster in this process, on free loopback ports, with sample services and keys. Every node serves DNS.\n" +
			"Three nodes are servers, and the strong keyspace \"locks\" is ready for locks and elections.\n" +
			"On a terminal, it opens a shell: put, get, del, ls, watch, lock, services, register, dig, kill, restart, partition,\n" +
			"heal, latency, status. Try \"kill servers\", and then \"dig db\" or \"put config/log-level debug\":\n" +
			"discovery and configuration need no servers.\n" +
			"Otherwise, or with --tour, a scripted tour checks the guarantees of eventual keyspaces, and fails if one does not hold.\n" +
			"All data is deleted on exit.",
		Example: "  meshkv demo\n  meshkv demo --nodes 3 --tour",
		Args:    exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.demo(cmd.Context(), nodes, tour || !isTerminal(a.stdin) || !isTerminal(a.stdout), logLevel)
		},
	}
	cmd.Flags().IntVar(&nodes, "nodes", 5, "number of nodes")
	cmd.Flags().BoolVar(&tour, "tour", false, "run the scripted tour even on a terminal")
	cmd.Flags().StringVar(&logLevel, "log-level", "error", "level of the nodes' logs on stderr: debug, info, warn or error")
	return cmd
}

func (a *app) demo(ctx context.Context, nodes int, tour bool, logLevel string) error {
	log, err := agent.NewLogger(a.queueStderr(), logLevel, "text")
	if err != nil {
		return err
	}
	o := demo.Options{Nodes: nodes, Logger: log}
	if !tour {
		return demo.RunShell(ctx, o, a.stdout, a.openBrowser)
	}
	took, err := demo.RunTour(ctx, o, a.printStep)
	if err == nil && a.output == formatTable {
		fmt.Fprintf(a.stdout, "every check held (%v)\n", display.Duration(took))
	}
	return err
}

// A jsonStep is one step of the tour, as printed by -o json.
type jsonStep struct {
	Step   string  `json:"step"`
	OK     bool    `json:"ok"`
	Detail string  `json:"detail"`
	Took   float64 `json:"took_ms"`
}

func (a *app) printStep(s demo.StepResult) error {
	outcome := "ok"
	if !s.OK {
		outcome = "FAILED"
	}
	return a.printDone(jsonStep{s.Name, s.OK, s.Detail, display.Millis(s.Took)},
		fmt.Sprintf("%s\t%s\t%s", outcome, s.Name, s.Detail),
		fmt.Sprintf("%d. %s\n   %s: %s", s.Number, s.Name, outcome, s.Detail))
}
