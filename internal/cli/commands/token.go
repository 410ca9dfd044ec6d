package commands

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/oldmessage"
	"github.com/meshkv/meshkv/internal/base/textfile"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/notes"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/trust"
)

// An administrator is a connection that can manage the clients, tokens and CA of a
// secured cluster.
type administrator interface {
	ChangeAccess(ctx context.Context, name string, change client.AccessChange) (client.Access, error)
	Clients(ctx context.Context) ([]client.Access, error)
	Members(ctx context.Context) ([]client.Member, error)
	Status(ctx context.Context) (client.Status, error)
	RemoveClient(ctx context.Context, name string) error
	RevokeNode(ctx context.Context, name string) error
	ForceRevokeNode(ctx context.Context, name string) error
	RenewAuthority(ctx context.Context) error
	ReplaceAuthority(ctx context.Context) error
	FinishAuthority(ctx context.Context) error
	NewJoinToken(ctx context.Context, o client.JoinTokenOptions) (client.JoinToken, error)
}

// withAdministrator is like withNode for commands that need an administrator.
func (a *app) withAdministrator(ctx context.Context, fn func(ctx context.Context, c administrator) error) error {
	return a.withNode(ctx, func(ctx context.Context, c remote.Node) error {
		admin, ok := c.(administrator)
		if !ok {
			return fmt.Errorf("%w: this node does not manage permissions", client.ErrBadRequest)
		}
		return fn(ctx, admin)
	})
}

// localClient is the client name for applications that connect from a node's own
// machine without a credential. It can be granted permissions, but never has an access
// token.
const localClient = "local"

// tokenForms is the advice for a user who has guessed a subcommand of "meshkv token".
const tokenForms = "'meshkv token' lists the clients, 'meshkv token NAME --read KEYSPACE' creates one, and 'meshkv token rm NAME' removes one"

func (a *app) tokenCommand() *cobra.Command {
	var change client.AccessChange
	var secretFile string
	cmd := &cobra.Command{
		Use:   "token [NAME] [--read KS[/PREFIX]] [--write KS[/PREFIX]] [--admin KS] [--valid D] [--secret-file FILE] [--undo]",
		Short: "Create an access token for a client, or list the clients",
		Long: "Without NAME, list the clients of a secured cluster and their permissions. With a new NAME and\n" +
			"permissions, create the client and print its access token, which is shown only once. For an existing client, permissions are added,\n" +
			"or replaced with --only; without permissions, it gets a new access token and the old one stays valid for one more hour.\n" +
			"Within that hour, --undo withdraws the new token and keeps the old one.\n" +
			"With --valid, a new access token is issued even if permissions are given, and expires after that time.\n" +
			"With --secret-file, the access token is the secret in that file, such as a Consul ACL token, and is not printed. It must be a\n" +
			"random UUID, at least 32 random hex digits, or at least 64 other random characters. Repeating the command with the same\n" +
			"secret changes nothing, except that --valid can make the secret expire sooner.\n" +
			"The client 'local' represents applications on the nodes' own machines that present no access token.\n" +
			"A keyspace may end in *, and * alone matches all. Run it on a server, through its socket or as a client with --admin '*'.",
		Example: "  meshkv token web --read endpoints --write endpoints/web/\n" +
			"  meshkv token web --read config --secret-file web.token\n" +
			"  meshkv token local --read '*'\n  meshkv token rm web",
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return nil
			}
			if slices.ContainsFunc(args[1:], looksLikeSecret) {
				return usererr.Usagef("unexpected argument; to supply a secret, put it in a file and pass --secret-file FILE")
			}
			if len(args) > 1 && notes.LooksLikeCommand(args[0]) {
				return usererr.Usagef("unknown command %q; %s", args[0], tokenForms)
			}
			return exactArgs("NAME")(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			given := len(change.Read) + len(change.Write) + len(change.Admin)
			if len(args) == 0 {
				if given > 0 || change.Only || change.Valid != 0 || change.Undo || secretFile != "" {
					return usererr.Usagef("NAME is missing: name the client that gets these permissions; usage: %s", cmd.UseLine())
				}
				return a.withAdministrator(cmd.Context(), a.listClients)
			}
			if cmd.Flags().Changed("secret-file") {
				var err error
				if change.Secret, err = readSecret(secretFile, a.stdin); err != nil {
					return err
				}
				if change.Secret == args[0] {
					return usererr.Usagef("NAME is the secret itself, but names are public; choose a name such as web")
				}
			}
			return a.withAdministrator(cmd.Context(), func(ctx context.Context, c administrator) error {
				return a.changeClient(ctx, c, args[0], change)
			})
		},
	}
	cmd.Flags().StringArrayVar(&change.Read, "read", nil, "KEYSPACE[/PREFIX] that the client may read; repeatable")
	cmd.Flags().StringArrayVar(&change.Write, "write", nil, "KEYSPACE[/PREFIX] that the client may write")
	cmd.Flags().StringArrayVar(&change.Admin, "admin", nil, "KEYSPACE that the client may administer; '*' for the whole cluster")
	cmd.Flags().BoolVar(&change.Only, "only", false, "replace the client's permissions with the given ones, instead of adding to them")
	cmd.Flags().DurationVar(&change.Valid, "valid", 0, "issue an access token that expires after this long, such as 720h (default: it does not expire)")
	cmd.Flags().BoolVar(&change.Undo, "undo", false, "withdraw the client's newest access token, and keep the one that it replaced; --valid then applies to that token")
	cmd.Flags().StringVar(&secretFile, "secret-file", "", "file with the secret to use as the access token, instead of a generated one; - reads stdin")
	disableEnv(cmd, "undo", "secret-file")
	remove := &cobra.Command{
		Use:     "rm NAME",
		Short:   "Remove a client and invalidate its access tokens",
		Example: "  meshkv token rm web",
		Args:    exactArgs("NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.withAdministrator(cmd.Context(), func(ctx context.Context, c administrator) error {
				before, _ := findClient(ctx, c, args[0]) // only for the note; the removal must be tried in any case
				if err := c.RemoveClient(ctx, args[0]); err != nil {
					return fmt.Errorf("token rm %s: %w", display.Printable(args[0]), err)
				}
				if before.Name != "" {
					a.note(fmt.Sprintf("%s had %s, and could %s", before.Name, display.Plural(before.Tokens, "valid token"), notes.Permissions(before)))
				}
				return a.printDone(map[string]any{"removed": args[0]}, args[0], display.Printable(args[0])+" was removed, and its access tokens are no longer valid")
			})
		},
	}
	cmd.AddCommand(a.clientFlags(remove))
	return a.clientFlags(cmd)
}

// readSecret returns the secret in a file, or in stdin if path is "-". Errors omit the path, in
// case the user has passed the secret in its place.
func readSecret(path string, stdin io.Reader) (string, error) {
	const limit = 4096 // more than a server accepts
	in := stdin
	if path != "-" {
		f, err := os.Open(path)
		if err != nil {
			return "", secretFileError(err)
		}
		defer f.Close()
		in = f
	}
	text, err := textfile.Read(in, limit)
	secret := strings.TrimSpace(string(text))
	switch {
	case err != nil:
		return "", secretFileError(err)
	case secret == "":
		return "", secretFileError(errors.New("the input is empty"))
	case len(text) > limit:
		return "", secretFileError(errors.New("the input is too long"))
	}
	return secret, nil
}

func secretFileError(err error) error {
	if path := (*fs.PathError)(nil); errors.As(err, &path) {
		err = path.Err
	}
	return usererr.Advised(usererr.Usagef("--secret-file: %w; pass the path of a file that contains only the secret, or - for stdin", err))
}

func (a *app) listClients(ctx context.Context, c administrator) error {
	clients, err := c.Clients(ctx)
	if err != nil {
		return fmt.Errorf("token: %w", err)
	}
	switch a.output {
	case formatJSON:
		return a.printJSON(map[string]any{"clients": append([]client.Access{}, clients...)})
	case formatRaw:
		for _, c := range clients {
			fmt.Fprintln(a.stdout, c.Name)
		}
		return nil
	}
	t := display.NewTable(a.stdout, "CLIENT", "READ", "WRITE", "ADMIN", "TOKENS", "EXPIRES")
	for _, c := range clients {
		t.Row(c.Name, strings.Join(c.Read, " "), strings.Join(c.Write, " "), strings.Join(c.Admin, " "), display.Int(c.Tokens), expiryOf(c))
		if !c.ReplacedExpires.IsZero() {
			a.note("a replaced access token of " + c.Name + " stops working at " + display.Timestamp(c.ReplacedExpires))
		}
	}
	return t.Flush()
}

// changeClient grants permissions to a client, issues it an access token, or both.
func (a *app) changeClient(ctx context.Context, c administrator, name string, change client.AccessChange) error {
	before, err := findClient(ctx, c, name)
	if err != nil {
		return fmt.Errorf("token %s: %w", display.Printable(name), err)
	}
	known, hasPermissions := before.Name != "", len(change.Read)+len(change.Write)+len(change.Admin) > 0
	switch {
	case change.Undo && !known:
		return fmt.Errorf("token %s: client %w", display.Printable(name), client.ErrNotFound)
	case change.Undo:
	case !hasPermissions && !known && notes.LooksLikeCommand(name):
		return usererr.Usagef("unknown command %q; %s", name, tokenForms)
	case !hasPermissions && (!known || name == localClient):
		return usererr.Usagef("token %s: specify the client's permissions, such as --read KEYSPACE or --write KEYSPACE/PREFIX", display.Printable(name))
	case change.Secret == "":
		change.Token = name != localClient && (!known || !hasPermissions) || change.Valid != 0
	}
	access, err := c.ChangeAccess(ctx, name, change)
	if change.Undo && oldmessage.UnknownUndo.In(err) {
		err = fmt.Errorf("%w: the server runs version 0.4 or earlier, which has no --undo; use --addr to choose an upgraded one", client.ErrBadRequest)
	}
	if _, weak := trust.SuppliedAccessToken(change.Secret); weak == nil && errors.Is(err, client.ErrBadRequest) {
		err = fmt.Errorf("%w; if the server runs version 0.5 or earlier, upgrade every member before you use --secret-file", err)
	}
	if err != nil {
		return fmt.Errorf("token %s: %w", display.Printable(name), err)
	}
	a.note(notes.Access(before, access, change, time.Now())...)
	if changed := access.Token != "" || change.Only || !reflect.DeepEqual(before, access); changed && mayBeOutdated(ctx, c) {
		fmt.Fprintf(a.stderr, "warning: this server reaches no other, so this change replaces any that it has missed for client %s; check 'meshkv token' when the others are back\n", display.Printable(name))
	}
	// A script that runs again expects a token, and its redirection has already emptied the file.
	repeated := a.output == formatTable && notes.Permissions(before) == notes.Permissions(access)
	if (a.output == formatRaw || repeated) && !change.Token && !change.Undo && change.Secret == "" && name != localClient {
		fmt.Fprintf(a.stderr, "warning: no access token was printed, because client %s already exists, and its token is shown only once. "+
			"'meshkv token %[1]s' issues a new one. In a script that may run again, supply the token with --secret-file\n", display.Printable(name))
	}
	switch a.output {
	case formatJSON:
		return a.printJSON(access)
	case formatRaw:
		if access.Token != "" {
			_, err = fmt.Fprintln(a.stdout, access.Token)
		}
		return err
	}
	if access.Token != "" {
		if _, err := fmt.Fprintln(a.stdout, access.Token); err != nil {
			return err
		}
	}
	fmt.Fprintf(a.stderr, "%s may %s\n", display.Printable(name), notes.Permissions(access))
	if (access.Token != "" || change.Secret != "") && !access.Expires.IsZero() {
		fmt.Fprintf(a.stderr, "the token expires at %s\n", expiryOf(access))
	}
	return nil
}

// mayBeOutdated reports whether the target server is cut off from all other servers, or has yet to reach them.
func mayBeOutdated(ctx context.Context, c administrator) bool {
	members, _ := c.Members(ctx) // the change has succeeded anyway
	var alive, silent int
	for _, m := range members {
		switch {
		case !slices.Contains(m.Roles, "server"):
		case m.Status == client.MemberAlive:
			alive++
		case m.Status == client.MemberSuspect || m.Status == client.MemberFailed:
			silent++
		}
	}
	if alive > 1 || silent > 0 {
		return alive <= 1
	}
	// Right after its start, a node lists no other members. Without seeds, it may be a new cluster's only server.
	status, err := c.Status(ctx)
	return err == nil && !status.Ready && len(status.Seeds) > 0
}

// expiryOf formats the expiry time of a client's newest token. It returns "" if the
// token does not expire.
func expiryOf(c client.Access) string {
	if c.Expires.IsZero() {
		return ""
	}
	return c.Expires.UTC().Format(time.RFC3339)
}

// findClient returns the named client, or the zero Access if it does not exist.
func findClient(ctx context.Context, c administrator, name string) (client.Access, error) {
	clients, err := c.Clients(ctx)
	if i := slices.IndexFunc(clients, func(c client.Access) bool { return c.Name == name }); i >= 0 {
		return clients[i], nil
	}
	return client.Access{}, err
}

// requireClient returns an error if the named client does not exist. Clients are
// created with "meshkv token".
func (a *app) requireClient(ctx context.Context, c administrator, name string) error {
	found, err := findClient(ctx, c, name)
	if err != nil {
		return err
	}
	if found.Name == "" {
		return usererr.Advised(&usererr.Error{Text: fmt.Sprintf("client %s does not exist; 'meshkv token %[1]s --read KEYSPACE' creates it", display.Printable(name)), Cause: client.ErrNotFound})
	}
	return nil
}
