//go:build linux

// Command jepsen runs Jepsen-style fault injection tests against real meshkv clusters.
// See jepsen/README.md for its subcommands.
//
// Exit codes: 0 pass, 1 anomaly or error, 2 usage, 3 inconclusive, 77 unsupported on
// this machine or for this user.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"

	"github.com/meshkv/meshkv/internal/testutil/netlab"
	"github.com/meshkv/meshkv/jepsen/campaign"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/process"
	"github.com/meshkv/meshkv/jepsen/workload"
)

func main() {
	workload.RunIfLockHolder()
	process.Main(command)
}

// Exit codes.
const (
	exitFail        = 1
	exitUsage       = 2
	exitUnknown     = 3
	exitUnsupported = 77
)

// A verb is a subcommand.
type verb struct {
	name, args, about string
	run               func(ctx context.Context, args []string, out, progress io.Writer) (int, error)
}

func verbs() []verb {
	return []verb{
		{"run", "-w WORKLOAD -n FAULTS", "run one workload under faults", runVerb},
		{"check", "DIR", "recheck a saved run and regenerate its plots", checkVerb},
		{"serve", "", "browse saved runs on a local web server", serveVerb},
		{"suite", "-budget 10m", "run every workload under every fault, within a time budget", suiteVerb},
		{"total", "", "summarize the runs of all suite invocations", totalVerb},
		{"sim", "-seeds 1-1000", "run the deterministic simulator over a range of seeds", simVerb},
		{"shrink", "DIR", "minimize a failed run", shrinkVerb},
		{"mutants", "[NAME...]", "verify that the checkers detect deliberately injected bugs", mutantsVerb},
		{"doctor", "", "report which faults this machine can inject", doctorVerb},
	}
}

// parse parses a verb's flags. If the user asked for help or the flags are invalid,
// done is true and code is the exit code.
func parse(flags *flag.FlagSet, args []string) (code int, done bool) {
	err := flags.Parse(args)
	if errors.Is(err, flag.ErrHelp) {
		return 0, true
	}
	return exitUsage, err != nil
}

func command(ctx context.Context, args []string, out, progress io.Writer) int {
	if len(args) > 0 {
		for _, v := range verbs() {
			if v.name == args[0] {
				code, err := v.run(ctx, args[1:], out, progress)
				return exitCode(code, err, progress)
			}
		}
	}
	fmt.Fprintln(progress, "usage: jepsen VERB")
	for _, v := range verbs() {
		fmt.Fprintf(progress, "  %-8s %-26s %s\n", v.name, v.args, v.about)
	}
	if len(args) == 1 && (args[0] == "-h" || args[0] == "--help" || args[0] == "help") {
		return 0
	}
	return exitUsage
}

func exitCode(code int, err error, progress io.Writer) int {
	if err == nil {
		return code
	}
	fmt.Fprintf(progress, "jepsen: %v\n", err)
	switch {
	case errors.Is(err, campaign.ErrOptions):
		return exitUsage
	case errors.Is(err, netlab.ErrUnsupported):
		return exitUnsupported
	}
	return exitFail
}

// printVerdict prints a verdict and returns its exit code.
func printVerdict(v check.Verdict, out io.Writer) int {
	v.Print(out)
	switch v.Answer() {
	case check.Pass:
		return 0
	case check.Fail:
		return exitFail
	}
	return exitUnknown
}

func checkVerb(_ context.Context, args []string, out, _ io.Writer) (int, error) {
	if len(args) != 1 {
		return 0, fmt.Errorf("%w: check takes the directory of a run", campaign.ErrOptions)
	}
	v, err := campaign.Check(args[0])
	if err != nil {
		return 0, err
	}
	return printVerdict(v, out), nil
}
