package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/internal/cli/doctor"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/containernet/engine"
	"github.com/meshkv/meshkv/internal/containernet/kernel"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/problem"
)

func (a *app) netStatusCommand() *cobra.Command {
	var dir string
	cmd := &cobra.Command{
		Use:   "status",
		Short: "List the hosts of the container network, and test the path to each",
		Long: "List the hosts and their subnets. On a host of the network, also send packets that fill the MTU to every other\n" +
			"host, try DNS and TCP from this host's containers on each network, and name the cause of each failure. A note lists the\n" +
			"networks that were not tested, for lack of containers. The command needs no quorum.\n" +
			"Exit code 0: no problem was found; 1: there are problems; 3: no host has joined; 5: the agent is down.",
		Example: "  sudo meshkv net status",
		Args:    exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			err := a.withKernelAndNode(cmd.Context(), func(ctx context.Context, _ kernel.System, c remote.Node) error {
				r, err := a.examineNet(ctx, c, dir)
				if err != nil {
					return fmt.Errorf("net status: %w", err)
				}
				if len(r.Hosts) == 0 && r.Self == "" {
					return containernet.NoHostsError(ctx, c)
				}
				return a.printNetReport(r)
			})
			if errors.As(err, new(remote.UnreachableError)) { // the tunnel works without the agent
				ctx, cancel := a.deadline(cmd.Context())
				defer cancel()
				if r, _ := a.examineNet(ctx, nil, dir); r.Self != "" {
					_ = a.printNetReport(r) // err already sets the exit code
				}
			}
			return err
		},
	}
	stateDirFlag(cmd, &dir)
	return a.clientFlagsWithTimeout(cmd, netTimeout, "give up after this long; 0 never gives up")
}

// examineNet diagnoses the container network. It sends probes if dir holds a subnet. c is nil
// if the agent is down.
func (a *app) examineNet(ctx context.Context, c remote.Node, dir string) (r containernet.Report, err error) {
	s, err := containernet.LoadState(dir)
	if errors.Is(err, containernet.ErrNotJoined) && c != nil {
		return containernet.Examine(ctx, containernet.ExamineOptions{Cluster: c})
	} else if err != nil {
		return r, err
	}
	err = withKernel(func(k kernel.System) error {
		running, err := containernet.Running(k, dir)
		if err != nil {
			return err
		}
		o := containernet.ExamineOptions{
			Local: &s, Dir: dir, Refusal: a.agentRefusal(), Running: running, Prober: k, WireGuard: k.WireGuard(), Containers: k, Runtime: engine.Open(s.Runtime),
		}
		if c != nil {
			o.Cluster, o.Agent, o.Catalog = c, c, netCatalog(c)
			local := strings.HasPrefix(a.addr, remote.UnixScheme) || strings.HasSuffix(a.addr, strings.TrimPrefix(defaultAPIAddr, "http://"))
			o.OwnAgent = a.useLocalNode || local && !strings.Contains(a.addr, ",")
		}
		r, err = containernet.Examine(ctx, o)
		return err
	})
	return r, err
}

// netProblems returns the problems of the container network for "meshkv doctor". It returns
// none if the cluster has no such network.
func (a *app) netProblems(ctx context.Context, dir string) []problem.Problem {
	var r containernet.Report
	err := a.withNode(ctx, func(ctx context.Context, c remote.Node) (err error) {
		r, err = a.examineNet(ctx, c, dir)
		return err
	})
	if _, stateErr := containernet.LoadState(dir); err != nil && !errors.Is(stateErr, containernet.ErrNotJoined) {
		return append(r.Problems, problem.Problem{
			Code: problem.NetDaemon, Cause: "the container network was not fully checked: " + display.OneLine(err.Error()), Fix: "run 'sudo meshkv net status'",
		})
	}
	return r.Problems
}

// netReportJSON returns r in the JSON format of "meshkv net status".
func netReportJSON(r containernet.Report) any {
	type problemJSON struct {
		Kind    problem.Code `json:"kind"`
		Host    string       `json:"host"`
		Problem string       `json:"problem"`
		Remedy  string       `json:"remedy"`
	}
	problems := make([]problemJSON, len(r.Problems))
	for i, p := range r.Problems {
		problems[i] = problemJSON{p.Code, p.Nodes[0], p.Cause, p.Fix}
	}
	return struct {
		containernet.Report
		Problems []problemJSON `json:"problems"`
	}{r, problems}
}

func (a *app) printNetReport(r containernet.Report) (err error) {
	switch a.output {
	case formatJSON:
		err = a.printJSON(netReportJSON(r))
	case formatRaw:
		for _, h := range r.Hosts {
			fmt.Fprintf(a.stdout, "%s\t%v\t%v\t%s\t%s\n", display.Printable(h.Name), h.Subnet, h.Gateway(), h.Agent, h.Probe)
		}
	default:
		err = a.printNetTable(r)
	}
	if err == nil && len(r.Problems) > 0 {
		return errSilent
	}
	return err
}

// netVia describes the way in which this host reaches h.
func netVia(h containernet.HostStatus) string {
	switch {
	case h.Probe == "self":
		return h.Device() + " over " + cmp.Or(h.Interface, h.Underlay.String())
	case h.Path == nil:
		return "-"
	}
	return h.Path.Kind + " " + cmp.Or(h.Path.Relay, h.Path.Endpoint.String())
}

func (a *app) printNetTable(r containernet.Report) error {
	usage := "this machine is not a host of the network, so no path was tested"
	table := display.NewTable(a.stdout, "HOST", "SUBNET", "UNDERLAY", "MTU", "RUNTIME", "AGENT", "PATH", "VIA")
	for _, h := range r.Hosts {
		path := cmp.Or(strings.TrimPrefix(h.Probe, "net-"), "-")
		switch h.Probe {
		case "self":
			usage = "to attach a container: " + netUsage(h.Host)
		case "ok":
			path = fmt.Sprintf("ok, %.2f ms", h.RTT)
			if len(h.Untested) > 0 {
				path = "tunnel " + path
			}
			if h.Loss > 0 {
				path += fmt.Sprintf(", %.0f%% lost", 100*h.Loss)
			}
		case "":
		default:
			path += " problem"
		}
		table.Row(display.Printable(h.Name), h.Subnet.String(), h.Underlay.String(), display.Int(h.MTU), display.Printable(h.Runtime), string(h.Agent), path, display.Printable(netVia(h)))
	}
	if err := table.Flush(); err != nil {
		return err
	}
	doctor.WriteProblems(a.stdout, r.Problems)
	for _, note := range r.Notes {
		fmt.Fprintln(a.stdout, "note:", display.Printable(note))
	}
	if len(r.Problems) == 0 {
		fmt.Fprintln(a.stderr, display.Printable(usage))
	}
	return nil
}
