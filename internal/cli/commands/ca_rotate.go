package commands

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/problem"
)

func (a *app) caRotateCommand() *cobra.Command {
	var renew, finish bool
	cmd := &cobra.Command{
		Use:   "rotate [--renew | --finish]",
		Short: "Rotate the CA of a secured cluster",
		Long: "Rotate the CA of a secured cluster in two steps, without downtime. Run it on a server.\n\n" +
			"If a server or authority.pem was stolen, run it without flags to create a new CA. Restart every node\n" +
			"with one of the printed join commands, and issue new access tokens to clients. Then --finish locks out every node that\n" +
			"has not rejoined. Such a node keeps its data, and can return with a new join token.\n\n" +
			"If nothing was stolen, use --renew: all nodes renew their certificates automatically within a minute, and\n" +
			"access tokens stay valid. Then --finish retires the old CA. A node that is down in between needs a new join token.",
		Example: "  meshkv ca rotate\n  meshkv ca rotate --renew\n  meshkv ca rotate --finish",
		Args:    exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if renew && finish {
				return usererr.Usagef("ca rotate: --renew and --finish are separate steps; run --renew first")
			}
			return a.withAdministrator(cmd.Context(), func(ctx context.Context, c administrator) error {
				step, do, text := client.AuthorityReplace, c.ReplaceAuthority, ""
				switch {
				case renew:
					step, do, text = client.AuthorityRenew, c.RenewAuthority, "a new CA is taking over; once all nodes have renewed their certificates, retire the old one with: meshkv ca rotate --finish"
				case finish:
					step, do, text = client.AuthorityFinish, c.FinishAuthority, "the old CA is retired; create new join tokens with: meshkv join-token"
				}
				var before client.Status
				if finish {
					before, _ = c.Status(ctx) // only for a warning, which must not hold up the step
				}
				if err := do(ctx); err != nil {
					return fmt.Errorf("ca rotate: %w", err)
				}
				if step == client.AuthorityReplace && a.output == formatTable {
					return a.printRotationSteps(ctx, c)
				}
				if finish {
					noteLockedOut(ctx, a.stderr, c)
					noteStillTrusting(a.stderr, before)
				}
				return a.printDone(map[string]any{"done": step}, step, text)
			})
		},
	}
	cmd.Flags().BoolVar(&renew, "renew", false, "let all nodes renew their certificates automatically; use it only if no key was stolen")
	cmd.Flags().BoolVar(&finish, "finish", false, "complete a rotation by retiring the old CA")
	return a.clientFlags(cmd)
}

// noteLockedOut names the members that a finished rotation could not check.
func noteLockedOut(ctx context.Context, w io.Writer, c administrator) {
	members, _ := c.Members(ctx) // the rotation has succeeded anyway
	var down []string
	for _, m := range members {
		if m.Status == client.MemberFailed {
			down = append(down, display.Printable(m.Name))
		}
	}
	if len(down) > 0 {
		fmt.Fprintf(w, "meshkv: warning: down, and locked out unless they have a new certificate already: %s; stop such a node if it is only cut off, and before you start it, run 'meshkv join' on it with a new join token\n", strings.Join(down, ", "))
	}
}

// noteStillTrusting warns if a finished replacement has left running members with the stolen CA.
func noteStillTrusting(w io.Writer, before client.Status) {
	for _, p := range before.Problems() {
		if p.Code == problem.CAReplacement && p.Subject == problem.MembersWithOldCA {
			fmt.Fprintln(w, "meshkv: warning: the running members without a new certificate are locked out, but still trust the old CA, its access tokens and each other; "+
				"'meshkv members' lists them as failed within seconds: stop their agents now, and run 'meshkv join' on each with a new join token")
		}
	}
}

// printRotationSteps prints what the operator must do before a compromised CA can be
// retired.
func (a *app) printRotationSteps(ctx context.Context, c administrator) error {
	fmt.Fprintln(a.stdout, "created a new CA; restart every node, one at a time:")
	for _, line := range []struct {
		who string
		o   client.JoinTokenOptions
	}{
		{"servers, within an hour:", client.JoinTokenOptions{Server: true, Valid: serverTokenTTL}},
		{"all other machines, for 24 hours:", client.JoinTokenOptions{Valid: memberTokenTTL}},
	} {
		t, err := c.NewJoinToken(ctx, line.o)
		if err != nil {
			return fmt.Errorf("ca rotate: join token: %w", err)
		}
		fmt.Fprintf(a.stdout, "  %-36s %s\n", line.who, a.joinCommandLine(t.Token+"@"+withoutPort(t.Addr, remote.MeshPort), a.toTerminal))
	}
	fmt.Fprintln(a.stdout, "then lock out all other nodes with: meshkv ca rotate --finish\n"+
		"these clients keep their permissions, but need new access tokens (meshkv token NAME); remove any that an attacker may have added (meshkv token rm NAME):")
	return a.listClients(ctx, c)
}
