package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/cli/consulcompare"
	"github.com/meshkv/meshkv/internal/endpoint/consulbridge/consulclient"
	"github.com/meshkv/meshkv/internal/format/display"
)

const (
	consulTokenUsage = "file with the Consul token (default: CONSUL_HTTP_TOKEN_FILE or CONSUL_HTTP_TOKEN)"
	// consulSettleTime is how long a change takes to cross the bridge and to reach both catalogs.
	consulSettleTime = 4 * time.Second
)

// consulFlags holds the flags of compare-consul.
type consulFlags struct {
	addr, endpoint, tokenFile, prefix string
}

// consulClient returns a client for the address that the flag or argument with the given name has.
func consulClient(a *app, name, addr, tokenFile string) (*consulclient.Client, error) {
	getenv := func(name string) string {
		value, _ := a.env(name)
		return value
	}
	c, err := consulclient.New(consulclient.Options{Addr: addr, TokenFile: tokenFile, Getenv: getenv, Dial: a.sys.Dial, Timeout: a.timeout})
	if err != nil {
		return nil, usererr.Usagef("%s: %w", name, err)
	}
	return c, nil
}

func compareConsulCommand(a *app) *cobra.Command {
	var o consulFlags
	cmd := &cobra.Command{
		Use:   "compare-consul [--prefix P --endpoint ADDR]",
		Short: "Compare the services, and optionally keys, of Consul and meshkv",
		Long: "Compare the instances of all services, and their health, in Consul's catalog and in meshkv's. Each difference\n" +
			"is printed with its cause, such as a host without meshkv or an external service, and the exit code is then 1.\n" +
			"Notes name what still depends on Consul, including the locks that are held there. Consul needs a leader.\n\n" +
			"With --prefix, the keys under it are compared too. meshkv must accept the Consul token for that.",
		Example: "  meshkv compare-consul\n  meshkv compare-consul --prefix shop/ --endpoint 127.0.0.1:18500",
		Args:    exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cmd.Flags().Changed("prefix") != (o.endpoint != "") {
				return usererr.Usagef("to compare keys, pass both --prefix and --endpoint, which is the address in the agent's --consul")
			}
			r, err := o.compare(cmd.Context(), a)
			if err == nil && len(r.Differences) > 0 && wait.Sleep(cmd.Context(), consulSettleTime) == nil {
				r, err = o.compare(cmd.Context(), a)
			}
			if err != nil {
				return adviseOnConsulToken(err, `read agent_prefix "", node_prefix "" and service_prefix "" in Consul, and the keys in both systems`)
			}
			return printConsulReport(a, r, o.endpoint != "")
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.addr, "consul-addr", "", "HTTP address of a Consul agent (default: CONSUL_HTTP_ADDR, or 127.0.0.1:8500)")
	f.StringVar(&o.tokenFile, "consul-token-file", "", consulTokenUsage)
	f.StringVar(&o.prefix, "prefix", "", "also compare the keys with this prefix")
	f.StringVar(&o.endpoint, "endpoint", "", "with --prefix, the address at which a meshkv agent serves Consul's API")
	disableEnv(cmd, "prefix", "endpoint")
	return a.clientFlagsWithTimeout(cmd, 30*time.Second, "give up when an agent does not answer for this long; 0 never gives up")
}

func (o consulFlags) compare(ctx context.Context, a *app) (r consulcompare.Report, err error) {
	fromEnv, _ := a.env("CONSUL_HTTP_ADDR")
	consul, err := consulClient(a, "--consul-addr", cmp.Or(o.addr, fromEnv, "127.0.0.1:8500"), o.tokenFile)
	if err != nil {
		return r, err
	}
	defer consul.Close()
	theirs, err := consulcompare.ReadCatalog(ctx, consul)
	if err != nil {
		return r, fmt.Errorf("read the catalog at %s (--consul-addr): %w", consul.Addr(), err)
	}
	err = a.withServices(ctx, func(ctx context.Context, catalog client.ServiceCatalog) error {
		all, err := catalog.Instances(ctx, nil)
		r = consulcompare.Services(theirs, all)
		return err
	})
	if err != nil {
		return r, err
	}
	if o.endpoint == "" {
		r.NoteKeys(ctx, consul)
		return r, nil
	}
	endpoint, err := consulClient(a, "--endpoint", o.endpoint, o.tokenFile)
	if err != nil {
		return r, err
	}
	defer endpoint.Close()
	return r, r.AddKeys(ctx, consul, endpoint, strings.TrimPrefix(o.prefix, "/"))
}

// adviseOnConsulToken adds the permissions that a command needs to a denial by Consul's API.
func adviseOnConsulToken(err error, needs string) error {
	if errors.Is(err, consulclient.ErrDenied) {
		return &usererr.Error{Cause: client.ErrDenied, Text: fmt.Sprintf("%v; pass --consul-token-file with a token that may %s ('meshkv token NAME --secret-file FILE' adds it to meshkv)", err, needs)}
	}
	return err
}

func printConsulReport(a *app, r consulcompare.Report, withKeys bool) (err error) {
	switch {
	case a.output == formatJSON:
		err = a.printJSON(r)
	case a.output == formatRaw:
		for _, d := range r.Differences {
			_, err = fmt.Fprintln(a.stdout, display.Printable(d.Name))
		}
	case len(r.Differences) > 0:
		t := display.NewTable(a.stdout, "KIND", "NAME", "NODE", "DIFFERENCE")
		for _, d := range r.Differences {
			t.Row(d.Kind, d.Name, cmp.Or(d.Node, "-"), d.Reason)
		}
		err = t.Flush()
	case withKeys:
		_, err = fmt.Fprintf(a.stdout, "no difference in %s and %s\n", display.Plural(r.Instances, "instance"), display.Keys(r.Keys))
	default:
		_, err = fmt.Fprintf(a.stdout, "no difference in %s\n", display.Plural(r.Instances, "instance"))
	}
	if a.output != formatJSON {
		a.note(r.Notes...)
	}
	if err == nil && len(r.Differences) > 0 {
		err = &usererr.Error{Text: "found " + display.Plural(len(r.Differences), "difference")}
	}
	return err
}

func copyConsulCommand(a *app) *cobra.Command {
	var (
		o         consulcompare.CopyOptions
		tokenFile string
		yes       bool
	)
	cmd := &cobra.Command{
		Use:   "copy-consul FROM TO --prefix P",
		Short: "Copy keys from Consul to an agent with --consul, or back",
		Long: "Copy the keys under a prefix, with their flags. FROM and TO are the HTTP addresses of Consul agents, or of meshkv\n" +
			"agents with --consul, and both must accept the token. Only the differences are written, so an interrupted copy\n" +
			"can be repeated. If TO already has keys, confirm or pass --yes. Overwritten and deleted keys are listed on stderr.\n\n" +
			"Stop the writers first. The exit code is 4 if a lock under the prefix is held, or the keys change during the copy.",
		Example: "  meshkv copy-consul 127.0.0.1:8500 127.0.0.1:18500 --prefix shop/ --prune",
		Args:    exactArgs("FROM", "TO"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if !cmd.Flags().Changed("prefix") {
				return usererr.Usagef("pass --prefix with the keys of one application, or --prefix '' for all keys")
			}
			from, err := consulClient(a, "FROM", args[0], tokenFile)
			if err != nil {
				return err
			}
			defer from.Close()
			to, err := consulClient(a, "TO", args[1], tokenFile)
			if err != nil {
				return err
			}
			defer to.Close()
			o.Prefix = strings.TrimPrefix(o.Prefix, "/")
			o.Confirm = func(changes int) error {
				warning := fmt.Sprintf("%s already has keys under the prefix, and this adds, overwrites or deletes %s there; --dry-run lists them.", to.Addr(), display.Keys(changes))
				if !yes && !a.interactive {
					return &usererr.Error{Cause: client.ErrConflict, Text: warning + " Nothing was changed. If FROM has the current keys, pass --yes"}
				}
				return a.confirmOnTerminal(cmd.Context(), yes, warning, "yes")
			}
			o.Changed = func(action, key string) {
				if o.DryRun {
					fmt.Fprintf(a.stderr, "would be %s: %q\n", action, key)
				} else if action != "added" {
					fmt.Fprintf(a.stderr, "%s: %q\n", action, key)
				}
			}
			r, err := consulcompare.Copy(cmd.Context(), from, to, o)
			if err != nil {
				return adviseOnConsulToken(err, "read all the keys at FROM, without a deny rule, and read and write them at TO")
			}
			return printConsulCopy(a, r)
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.Prefix, "prefix", "", "copy the keys with this prefix")
	f.BoolVar(&o.Prune, "prune", false, "delete the keys under the prefix that only TO has")
	f.BoolVar(&o.DryRun, "dry-run", false, "list the changes, without writing")
	f.StringVar(&tokenFile, "consul-token-file", "", consulTokenUsage)
	f.Duration("timeout", 30*time.Second, "give up when an agent does not answer for this long; 0 never gives up")
	yesFlag(cmd, &yes)
	disableEnv(cmd, "prefix", "prune")
	return cmd
}

func printConsulCopy(a *app, r consulcompare.CopyResult) (err error) {
	if r.Extra > 0 {
		a.note(fmt.Sprintf("TO keeps %s that FROM does not have; pass --prune to delete such keys", display.Keys(r.Extra)))
	}
	would := ""
	if r.DryRun {
		would = "would be "
	}
	switch a.output {
	case formatJSON:
		return a.printJSON(r)
	case formatRaw:
		_, err = fmt.Fprintln(a.stdout, r.Written)
	default:
		_, err = fmt.Fprintf(a.stdout, "%s %swritten, %s deleted, %s unchanged\n", display.Keys(r.Written), would, display.Thousands(r.Deleted), display.Thousands(r.Unchanged))
	}
	return err
}
