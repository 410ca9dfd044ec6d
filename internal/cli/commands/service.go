package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/notes"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/format/reply"
	"github.com/meshkv/meshkv/internal/services"
)

func (a *app) serviceCommand() *cobra.Command {
	return parentCommand("service", "Register and find services",
		a.serviceRunCommand(), a.serviceRegisterCommand(), a.serviceDeregisterCommand(), a.serviceListCommand(),
		a.serviceMaintenanceCommand(), a.serviceCheckCommand())
}

// withServices is like withNode for a command that uses the service catalog.
func (a *app) withServices(ctx context.Context, fn func(ctx context.Context, s client.ServiceCatalog) error) error {
	return a.withNode(ctx, func(ctx context.Context, c remote.Node) error {
		node, ok := c.(interface{ Services() client.ServiceCatalog })
		if !ok {
			return errors.New("this connection does not support the service catalog")
		}
		err := fn(ctx, node.Services())
		if reply.IsUnknownOperation(err) {
			return &usererr.Error{Text: "the target node runs a version without the service catalog; upgrade it", Cause: err}
		}
		return err
	})
}

// serviceFlags are the flags that define a service.
type serviceFlags struct {
	service                        client.Service
	meta                           []string
	http, tcp                      string
	ttl, interval, timeout, remove time.Duration
}

func (f *serviceFlags) add(cmd *cobra.Command, defaultID string) {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.StringVar(&f.service.ID, "id", "", "distinguishes instances of one service at the same node (default "+defaultID+")")
	flags.StringVar(&f.service.Address, "address", "", "IP address or host name of the instance (default: the address of the node)")
	flags.IntVar(&f.service.Port, "port", 0, "port of the instance")
	flags.StringArrayVar(&f.service.Tags, "tag", nil, "a tag; may be repeated")
	flags.StringArrayVar(&f.meta, "meta", nil, "metadata as NAME=VALUE; may be repeated")
	flags.StringVar(&f.http, "check-http", "", "a URL that must answer with status 2xx for the instance to be healthy")
	flags.StringVar(&f.tcp, "check-tcp", "", "a HOST:PORT that must accept connections for the instance to be healthy")
	flags.DurationVar(&f.ttl, "check-ttl", 0, "require 'meshkv service check' at least this often for the instance to be healthy")
	flags.DurationVar(&f.interval, "check-interval", 10*time.Second, "time between two HTTP or TCP checks, at least 1s")
	flags.DurationVar(&f.timeout, "check-timeout", 10*time.Second, "how long an HTTP or TCP check may take")
	cmd.Flags().AddFlagSet(flags)
	// These flags describe one instance. A variable would also reach the commands that it runs.
	flags.VisitAll(func(flag *pflag.Flag) { disableEnv(cmd, flag.Name) })
}

// definition returns the service that the flags of cmd describe.
func (f *serviceFlags) definition(cmd *cobra.Command, name string) (client.Service, error) {
	s := f.service
	s.Name = name
	if !services.PlainName(name) {
		return s, usererr.Usagef("invalid service name %.140q: use A-Z a-z 0-9 . _ -, starting with a letter or digit", name)
	}
	for _, pair := range f.meta {
		key, value, ok := strings.Cut(pair, "=")
		if !ok || key == "" {
			return s, usererr.Usagef("--meta %q: write NAME=VALUE", pair)
		}
		if s.Meta == nil {
			s.Meta = make(map[string]string)
		}
		s.Meta[key] = value
	}
	probe := client.HealthCheck{Interval: f.interval, Timeout: f.timeout, DeregisterCriticalAfter: f.remove}
	if check := probe; f.http != "" {
		check.HTTP = f.http
		s.Checks = append(s.Checks, check)
	}
	if check := probe; f.tcp != "" {
		check.TCP = f.tcp
		s.Checks = append(s.Checks, check)
	}
	changed := cmd.Flags().Changed
	switch {
	case len(s.Checks) == 0 && (changed("check-interval") || changed("check-timeout")):
		return s, usererr.Usagef("--check-interval and --check-timeout need --check-http or --check-tcp")
	case f.interval < time.Second:
		return s, usererr.Usagef("--check-interval %v: must be at least 1s", f.interval)
	case changed("check-ttl") && f.ttl <= 0:
		return s, usererr.Usagef("--check-ttl %v: must be positive", f.ttl)
	case f.ttl > 0:
		s.Checks = append(s.Checks, client.HealthCheck{TTL: f.ttl, DeregisterCriticalAfter: f.remove})
	case len(s.Checks) == 0 && f.remove != 0:
		return s, usererr.Usagef("--deregister-after needs a check: add --check-http, --check-tcp or --check-ttl")
	}
	return s, nil
}

func (a *app) serviceRunCommand() *cobra.Command {
	var f serviceFlags
	cmd := &cobra.Command{
		Use:     "run NAME [-- CMD...]",
		Short:   "Register a service for as long as a command runs",
		Long:    "Register a service at the target node, run a command, and deregister the service when the command exits.\n\n" + holdHelp,
		Example: "  meshkv service run web --port 8080 -- ./web\n  meshkv service run web --port 8080 --check-http http://127.0.0.1:8080/health -- ./web",
		Args:    argsAndCommand("NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			s, err := f.definition(cmd, args[0])
			if err != nil {
				return err
			}
			return a.holdEntry(cmd.Context(), "service "+display.Printable(s.Name), client.HoldEntry{Service: &s}, args[1:])
		},
	}
	f.add(cmd, "NAME-PORT, or NAME-ADDRESS-PORT if the instance has its own address")
	return a.clientFlagsWithTimeout(cmd, dialTimeout, holdTimeoutUsage)
}

// serviceFileAdvice is for a user who passes a definition file, as to "consul services register".
const serviceFileAdvice = "this command reads no file; to load Consul's service definitions, start 'meshkv agent' with --service-files FILE"

func (a *app) serviceRegisterCommand() *cobra.Command {
	var f serviceFlags
	cmd := &cobra.Command{
		Use:   "register NAME",
		Short: "Register a service at the target node",
		Long: "Register an instance of a service at the target node, or replace the one with the same ID. The node keeps the\n" +
			"registration on its disk, and runs its checks. A new check is critical until it first passes.",
		Example: "  meshkv service register db --port 5432 --tag primary --check-tcp 127.0.0.1:5432",
		Args:    exactArgs("NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			name := args[0]
			isFile := strings.HasSuffix(name, ".json") || strings.HasSuffix(name, ".hcl")
			if isFile && !services.PlainName(name) {
				return usererr.Usagef("invalid service name %.140q: %s", name, serviceFileAdvice)
			}
			s, err := f.definition(cmd, name)
			if err != nil {
				return err
			}
			if err = a.registerService(cmd.Context(), s); err == nil && isFile {
				a.note(fmt.Sprintf("registered a service named %s, which 'meshkv service deregister %s' removes: %s", name, cmp.Or(s.ID, name), serviceFileAdvice))
			}
			return err
		},
	}
	f.add(cmd, "NAME")
	cmd.Flags().DurationVar(&f.remove, "deregister-after", 0, "deregister the instance once a check has been critical for this long; 0 never does")
	return a.clientFlags(cmd)
}

// registerService registers s, and says so if that replaces an instance.
func (a *app) registerService(ctx context.Context, s client.Service) error {
	id := cmp.Or(s.ID, s.Name)
	return a.changeService(ctx, "registered", id, func(ctx context.Context, catalog client.ServiceCatalog) error {
		local, err := catalog.Local(ctx)
		if err == nil || errors.Is(err, client.ErrDenied) { // Register's denial names the exact permission
			err = catalog.Register(ctx, s, nil)
		}
		if warning := services.CheckHost(s.Address); err == nil && warning != nil {
			fmt.Fprintln(a.stderr, "warning:", warning)
		}
		at := slices.IndexFunc(local.Instances, func(i client.ServiceInstance) bool { return i.Service.ID == id })
		if err != nil || at < 0 {
			return err
		}
		old := &local.Instances[at]
		note := fmt.Sprintf("replaced the instance of %s at %s, which had the same ID", old.Service.Name, addressOf(old))
		if old.Service.Name != s.Name || old.Service.Address != s.Address || old.Service.Port != s.Port {
			note += "; to keep both, give each its own --id"
		}
		fmt.Fprintln(a.stderr, display.Printable(note))
		return nil
	})
}

// changeService executes a change to the service or check with the given ID, and reports
// it with the past participle done.
func (a *app) changeService(ctx context.Context, done, id string, change func(context.Context, client.ServiceCatalog) error) error {
	if id == "" {
		return usererr.Usagef("the name or ID is empty")
	}
	if err := a.withServices(ctx, change); err != nil {
		return err
	}
	return a.printDone(map[string]string{done: id}, id, done+" "+display.Printable(id))
}

func (a *app) serviceDeregisterCommand() *cobra.Command {
	return a.clientFlags(&cobra.Command{
		Use:     "deregister ID",
		Short:   "Remove a service from the target node",
		Long:    "Remove an instance and its checks. The target node must be the one at which the instance is registered.",
		Example: "  meshkv service deregister db",
		Args:    exactArgs("ID"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.changeService(cmd.Context(), "deregistered", args[0], func(ctx context.Context, catalog client.ServiceCatalog) error {
				return catalog.Deregister(ctx, args[0])
			})
		},
	})
}

func (a *app) serviceMaintenanceCommand() *cobra.Command {
	var reason string
	cmd := &cobra.Command{
		Use:     "maintenance ID on|off",
		Short:   "Take an instance out of service, or put it back",
		Long:    "Make an instance at the target node critical, so that load balancers and DNS stop using it, or end that state.",
		Example: "  meshkv service maintenance db on --reason upgrade",
		Args:    exactArgs("ID", "on|off"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if args[1] != "on" && args[1] != "off" {
				return usererr.Usagef("unexpected argument %q: usage: %s", args[1], cmd.UseLine())
			}
			err := a.changeService(cmd.Context(), "updated", args[0], func(ctx context.Context, catalog client.ServiceCatalog) error {
				return catalog.SetMaintenance(ctx, args[0], args[1] == "on", reason)
			})
			if err == nil {
				// The change has succeeded, even if the node no longer answers.
				_ = a.withNode(cmd.Context(), func(ctx context.Context, c remote.Node) error {
					a.note(notes.UnsavedMaintenance(ctx, c))
					return nil
				})
			}
			return err
		},
	}
	cmd.Flags().StringVar(&reason, "reason", "", "why the instance is in maintenance")
	return a.clientFlags(cmd)
}

func (a *app) serviceCheckCommand() *cobra.Command {
	var note string
	cmd := &cobra.Command{
		Use:     "check CHECK-ID passing|warning|critical",
		Short:   "Report the status of a TTL check",
		Long:    "Set the status of a TTL check at the target node, and restart its TTL. 'meshkv service ls NAME' shows the IDs of checks that do not pass.",
		Example: "  meshkv service check service:backup passing",
		Args:    exactArgs("CHECK-ID", "STATUS"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.changeService(cmd.Context(), "updated", args[0], func(ctx context.Context, catalog client.ServiceCatalog) error {
				return catalog.UpdateCheck(ctx, args[0], client.CheckStatus(args[1]), note)
			})
		},
	}
	cmd.Flags().StringVar(&note, "note", "", "text to show as the output of the check")
	return a.clientFlags(cmd)
}

func (a *app) serviceListCommand() *cobra.Command {
	var q client.ServiceQuery
	var passing, local bool
	cmd := &cobra.Command{
		Use:   "ls [NAME]",
		Short: "List services, or the instances of one",
		Long: "Without NAME, list all services with the number of instances in each status. With NAME, --node or --local, list\n" +
			"instances; -o raw prints only their addresses. The exit code is 3 if NAME has no matching instance.",
		Example: "  meshkv service ls\n  meshkv service ls web --passing -o raw",
		Args:    optionalArg("NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				q.Service = args[0]
			}
			if passing {
				q.Status = []client.CheckStatus{client.CheckPassing}
			}
			if local && (q.Service != "" || q.Node != "" || passing || len(q.Tags) > 0) {
				return usererr.Usagef("--local lists all instances of the target node, and cannot be combined with NAME or a filter")
			}
			return a.withServices(cmd.Context(), func(ctx context.Context, catalog client.ServiceCatalog) error {
				return a.listServices(ctx, catalog, &q, local)
			})
		},
	}
	cmd.Flags().StringArrayVar(&q.Tags, "tag", nil, "only instances with this tag; may be repeated")
	cmd.Flags().StringVar(&q.Node, "node", "", "only instances at this node")
	cmd.Flags().BoolVar(&passing, "passing", false, "only instances whose checks all pass")
	cmd.Flags().BoolVar(&local, "local", false, "list the instances of the target node, with the latest output of their checks")
	disableEnv(cmd, "tag", "node", "passing", "local")
	return a.clientFlags(cmd)
}

func (a *app) listServices(ctx context.Context, catalog client.ServiceCatalog, q *client.ServiceQuery, local bool) (err error) {
	var r client.ServiceResult
	summarize := !local && q.Service == "" && q.Node == ""
	switch {
	case summarize:
		r, err = catalog.Summaries(ctx, q)
	case local:
		r, err = catalog.Local(ctx)
	default:
		r, err = catalog.Instances(ctx, q)
	}
	if empty := len(r.Services)+len(r.Instances) == 0; err == nil && empty && q.Service == "" && a.output == formatTable {
		a.note("no service matches")
	}
	switch {
	case err != nil:
		return err
	case summarize:
		return a.printServices(r.Services)
	case q.Service != "" && len(r.Instances) == 0:
		return &usererr.Error{Text: fmt.Sprintf("service %s has no matching instance", display.Printable(q.Service)), Cause: client.ErrNotFound}
	}
	return a.printInstances(r.Instances)
}

func (a *app) printServices(all []client.ServiceSummary) error {
	if a.output != formatTable {
		for _, s := range all {
			if err := a.printDone(s, display.Printable(s.Name), ""); err != nil {
				return err
			}
		}
		return nil
	}
	t := display.NewTable(a.stdout, "SERVICE", "PASSING", "WARNING", "CRITICAL", "TAGS")
	for _, s := range all {
		t.Row(s.Name, display.Int(s.Passing), display.Int(s.Warning), display.Int(s.Critical), joinTags(s.Tags))
	}
	return t.Flush()
}

func (a *app) printInstances(all []client.ServiceInstance) error {
	if a.output != formatTable {
		for _, i := range all {
			if err := a.printDone(i, display.Printable(addressOf(&i)), ""); err != nil {
				return err
			}
		}
		return nil
	}
	t := display.NewTable(a.stdout, "SERVICE", "ID", "NODE", "ADDRESS", "STATUS", "TAGS", "PROBLEM")
	for _, i := range all {
		t.Row(i.Service.Name, i.Service.ID, i.Node.Name, addressOf(&i), string(i.Status), joinTags(i.Service.Tags), problemOf(&i))
	}
	return t.Flush()
}

func joinTags(tags []string) string { return display.Shorten([]byte(strings.Join(tags, ","))) }

// addressOf returns host:port, or only the host for an instance without a port.
func addressOf(i *client.ServiceInstance) string {
	if i.Service.Port == 0 {
		return i.Host()
	}
	return net.JoinHostPort(i.Host(), strconv.Itoa(i.Service.Port))
}

// problemOf describes the first check that gives an instance its status, unless that is passing.
func problemOf(i *client.ServiceInstance) string {
	for _, checks := range [][]client.CheckResult{i.Node.Checks, i.Checks} {
		for _, c := range checks {
			switch line, _, _ := strings.Cut(c.Output, "\n"); {
			case c.Status != i.Status || c.Status == client.CheckPassing:
			case c.Type == client.CheckTypeMaintenance:
				return strings.TrimSuffix("maintenance: "+c.Notes, ": ")
			case c.Type == client.CheckTypeMembership:
				return "the node has failed"
			default:
				return c.ID + ": " + cmp.Or(line, "no output yet")
			}
		}
	}
	return ""
}
