package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/oldmessage"
	"github.com/meshkv/meshkv/internal/base/textfile"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/cli/agent"
	"github.com/meshkv/meshkv/internal/cli/packaged"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/node"
	"github.com/meshkv/meshkv/trust"
)

const (
	// enrollTimeout is the default --timeout of "init" and "join".
	enrollTimeout = 5 * time.Minute
	// servicePollInterval is how often these commands check the service that they have started.
	servicePollInterval = 250 * time.Millisecond
	// slowStart is how long these commands wait for the node before they say why, even without a terminal.
	slowStart = 20 * time.Second
	// maxTokenFile limits how much of a join token's file is read.
	maxTokenFile = 64 << 10
)

const enrollHelp = "The command reads /etc/meshkv.toml, enables and starts meshkv.service, and waits until the node is ready.\n" +
	"Without systemd, it prints the command that starts the agent instead. It is safe to repeat.\n" +
	"To use another data directory, set data-dir in /etc/meshkv.toml."

// An enrollRequest holds the arguments of "init" or "join".
type enrollRequest struct {
	name      string
	join      []string // TOKEN@HOST entries; empty for "init"
	authority []byte   // contents of the CA file of "init --authority"
}

// An enrollResult is the JSON output of "init" and "join".
type enrollResult struct {
	Name       string `json:"name"`
	ClusterID  string `json:"cluster_id"`
	Server     bool   `json:"server"`
	Changed    bool   `json:"changed"` // the command enrolled the node, or enabled or started the service
	Ready      bool   `json:"ready"`
	ServerJoin string `json:"server_join,omitempty"`
	MemberJoin string `json:"member_join,omitempty"`
	Archive    string `json:"archive,omitempty"` // where the data of a node that had left was moved
	Run        string `json:"run,omitempty"`     // the command that starts the agent, if there is no service

	enrolled bool   // the certificate is new
	host     string // the node's advertised address, if it is running
	others   string // the addresses of the other servers, each preceded by a comma
}

func (a *app) initCommand() *cobra.Command {
	var (
		r         enrollRequest
		authority string
	)
	cmd := &cobra.Command{
		Use:   "init [--name NAME] [--authority FILE]",
		Short: "Create a secured cluster on this host, and start its service",
		Long: "Create a secured cluster with this host as its first server, and print the commands that add other hosts.\n" +
			"They contain join tokens, so keep the output secret. With -o raw, print only the TOKEN@HOST for servers.\n" +
			"A host that has a certificate returns to its cluster instead, even after 'meshkv leave'. To start over, stop the service\n" +
			"and empty the data directory first.\n\n" + enrollHelp,
		Example: "  sudo meshkv init\n  sudo meshkv init --authority authority.pem   # after the loss of a whole cluster",
		Args:    exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if authority != "" {
				if r.authority, err = textfile.ReadFile(authority); err != nil {
					return usererr.Usagef("--authority: %w", err)
				}
				if _, err := trust.ParseAuthority(r.authority); err != nil {
					return usererr.Usagef("--authority %s: %w; pass a copy of a server's security/authority.pem, which has the CA's private key, unlike a backup or the output of 'meshkv ca show'", display.Printable(authority), err)
				}
			}
			return a.enroll(cmd.Context(), r)
		},
	}
	cmd.Flags().StringVar(&authority, "authority", "", "use the CA in this file instead of creating one")
	disableEnv(cmd, "authority")
	return r.flags(cmd)
}

func (a *app) joinCommand() *cobra.Command {
	var (
		r    enrollRequest
		file string
	)
	cmd := &cobra.Command{
		Use:   "join TOKEN@HOST [--name NAME]",
		Short: "Add this host to a secured cluster, and start its service",
		Long: "Add this host to a secured cluster, with a join token from 'meshkv init' or 'meshkv join-token'. The token is not\n" +
			"stored. Other users of the host can see a command line, so scripts should use --token-file.\n" +
			"After 'meshkv leave', a host can join another cluster, and a server can join as an ordinary node. Its old data and\n" +
			"keys then move to a subdirectory of the data directory.\n\n" + enrollHelp,
		Example: "  sudo meshkv join TOKEN@10.0.0.1\n  sudo meshkv join --token-file /run/secrets/meshkv-join\n  sudo meshkv join --token-file ca/join-token 10.0.0.1",
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if r.join, err = a.joinEntries(args, file); err != nil {
				return err
			}
			return a.enroll(cmd.Context(), r)
		},
	}
	cmd.Flags().StringVar(&file, "token-file", "", "file with TOKEN@HOST, or with only the join token if the argument is HOST; - reads stdin")
	disableEnv(cmd, "token-file") // the variable names the file of an access token
	return r.flags(cmd)
}

func (r *enrollRequest) flags(cmd *cobra.Command) *cobra.Command {
	cmd.Flags().StringVar(&r.name, "name", "", "name of the node (default: the name in /etc/meshkv.toml, or the host name)")
	cmd.Flags().Duration("timeout", enrollTimeout, "give up after this long; 0 never gives up")
	return cmd
}

// joinEntries returns the TOKEN@HOST entries that the arguments and the token file of
// "join" specify. HOST may be a comma-separated list. Errors never quote the input,
// because it is secret.
func (a *app) joinEntries(args []string, file string) (entries []string, err error) {
	if len(args) > 1 {
		return nil, usererr.Usagef("too many arguments: usage: meshkv join TOKEN@HOST")
	}
	arg := strings.TrimSpace(strings.Join(args, ""))
	token, hosts, _ := strings.Cut(arg, "@")
	if file != "" {
		if strings.Contains(arg, "@") || strings.HasPrefix(arg, "mkvs_") || strings.HasPrefix(arg, "mkvj_") {
			return nil, usererr.Usagef("with --token-file, the argument is only HOST")
		}
		text, err := a.readJoinToken(file)
		if err != nil {
			return nil, usererr.Usagef("--token-file: %w", err)
		}
		token, hosts, _ = strings.Cut(strings.TrimSpace(text), "@")
		hosts = cmp.Or(arg, hosts)
	}
	if token == "" || hosts == "" {
		return nil, usererr.Usagef("a join token and the address of a node are required, as in 'meshkv join TOKEN@HOST'; 'meshkv join-token' on a server prints both")
	}
	for host := range strings.SplitSeq(hosts, ",") {
		if !strings.Contains(host, "@") {
			host = strings.TrimSpace(token) + "@" + host
		}
		entries = append(entries, host)
	}
	return entries, nil
}

func (a *app) readJoinToken(file string) (string, error) {
	in := a.stdin
	if file != "-" {
		f, err := os.Open(file)
		if err != nil {
			return "", err
		}
		defer f.Close()
		in = f
	}
	text, err := textfile.Read(in, maxTokenFile)
	return string(text), err
}

// enroll runs "init" or "join". Each step does nothing if an earlier run has completed it.
func (a *app) enroll(ctx context.Context, r enrollRequest) error {
	ctx, cancel := a.deadline(ctx)
	defer cancel()
	unit, err := a.service.Unit(ctx)
	if err != nil {
		return err
	}
	if unit != nil && a.sys.CanSudo() {
		return usererr.Advised(&usererr.Error{Text: "only root can set up meshkv.service; run the command with sudo", Cause: client.ErrDenied})
	}
	s, err := a.serviceSettings(r.name)
	if err != nil {
		return err
	}
	if unit != nil {
		if err := a.service.MountDataDir(ctx, s.DataDir, agent.HasNode(s.DataDir)); err != nil {
			return &usererr.Error{Text: err.Error(), Cause: ctx.Err()}
		}
	}
	running := node.InUse(s.DataDir)
	if running && unit != nil && !unit.Running() {
		return &usererr.Error{Text: "an agent other than meshkv.service uses " + s.DataDir + "; stop that agent, and repeat this command", Cause: client.ErrConflict}
	}

	progress := newStatusLine(a.stderr)
	defer progress.show("")
	var e node.Enrollment
	err = a.service.AsOwner(unit, s.DataDir, func() (err error) {
		if e, err = a.obtainCertificate(ctx, s, r, progress); err != nil || unit == nil {
			return err
		}
		return packaged.MarkDataDir(s.DataDir)
	})
	if errors.Is(err, client.ErrConflict) && unit != nil {
		return usererr.Advised(fmt.Errorf("%w; run 'systemctl stop meshkv', and repeat this command", err))
	} else if err != nil {
		return err
	}
	res := enrollResult{Name: e.Name, ClusterID: e.ClusterID, Server: e.Server, Changed: e.New, Archive: e.Archive, enrolled: e.New}
	running = running && node.InUse(s.DataDir) // an agent that had just left has exited by now
	if e.Archive != "" {
		fmt.Fprintf(progress, "this node had left its cluster, so its data and keys were moved to %s; delete that directory once you no longer need them\n", e.Archive)
	}
	if !e.New && e.Server && r.join != nil && strings.HasPrefix(r.join[0], "mkvj_") {
		fmt.Fprintln(progress, "the join token was not used, and this node remains a server; to make it an ordinary node, run 'meshkv leave' and repeat this command")
	}

	if unit != nil {
		res.Changed = res.Changed || !running || !unit.Enabled()
		if err := a.startService(ctx, unit, s, r, running, progress); err != nil {
			return err
		}
	} else if !running {
		res.Run = sudoIfRoot("meshkv agent")
		if a.service.HasConfig() {
			res.Run += " --config " + a.service.Config
		}
		progress.show("")
		return a.printEnrolled(r, res)
	}
	a.addr = remote.UnixScheme + filepath.Join(s.DataDir, agent.SocketFile)
	first := r.join == nil && e.Server
	// A first server that remembers other nodes, or is configured to join them, is not ready until
	// one of them connects. If its CA is new, they cannot do so without this command's join tokens.
	if res.Ready, err = a.awaitService(ctx, progress, first); err != nil {
		return err
	}
	if !res.Ready && !e.New {
		fmt.Fprintln(progress, "waiting for another node to connect; if none has a certificate from this CA yet, run 'meshkv join-token --server' on this host to add one")
		if res.Ready, err = a.awaitService(ctx, progress, false); err != nil {
			return err
		}
	}
	if err := a.describeRunning(ctx, &res, first); err != nil {
		return err
	}
	progress.show("")
	return a.printEnrolled(r, res)
}

// serviceSettings returns the settings with which the service will start, with the given
// node name unless that is empty. It ignores the MESHKV_* variables of this process, as
// the service does.
func (a *app) serviceSettings(name string) (agent.Settings, error) {
	config := ""
	if a.service.HasConfig() {
		config = a.service.Config
	}
	s, err := agent.ReadSettings(config)
	if err != nil {
		return s, err
	}
	if name != "" && s.Name != "" && name != s.Name {
		return s, usererr.Usagef("--name %q differs from name = %q in %s, which the service uses; remove one of them", name, s.Name, config)
	}
	s.Name, s.DataDir = cmp.Or(name, s.Name), cmp.Or(s.DataDir, a.dataDir)
	if !filepath.IsAbs(s.DataDir) {
		return s, usererr.Usagef("set data-dir in %s to an absolute path", a.service.Config)
	}
	return s, nil
}

// obtainCertificate enrolls the node. It runs as the service's user.
func (a *app) obtainCertificate(ctx context.Context, s agent.Settings, r enrollRequest, progress *statusLine) (node.Enrollment, error) {
	s.Init = s.Init || r.join == nil
	if r.join != nil { // replace any token of the configuration file, which may have expired
		s.Join = slices.Concat(withoutTokens(s.Join), r.join)
	}
	if r.authority != nil {
		// Pass a copy, because the service's user may be unable to read the original.
		s.Authority = filepath.Join(s.DataDir, "given-authority.pem")
		defer os.Remove(s.Authority)
		if err := cmp.Or(os.MkdirAll(s.DataDir, 0o700), os.WriteFile(s.Authority, r.authority, 0o600)); err != nil {
			return node.Enrollment{}, err
		}
	}
	progress.show(truncateLine(s.EnrollmentStatus()))
	for { // a node gives up on its servers after two minutes, but this command waits until its --timeout
		e, err := agent.Enroll(ctx, agent.Options{Settings: s, Log: progress, System: a.sys})
		if !errors.Is(err, node.ErrNoServer) || ctx.Err() != nil {
			return e, err
		}
	}
}

// withoutTokens returns the addresses of a list of HOST and TOKEN@HOST entries.
func withoutTokens(join []string) (hosts []string) {
	for _, entry := range join {
		hosts = append(hosts, entry[strings.Index(entry, "@")+1:])
	}
	return hosts
}

// startService enables and starts the unit. Unless the agent is running, it first checks
// the settings, so that a unit that cannot start is not left restarting.
func (a *app) startService(ctx context.Context, unit packaged.Unit, s agent.Settings, r enrollRequest, running bool, progress *statusLine) (err error) {
	if !running && !unit.CanWrite(s.DataDir) {
		if err := a.service.AllowDataDir(ctx, s.DataDir); err != nil {
			return fmt.Errorf("let meshkv.service write to %s: %w", s.DataDir, err)
		}
		if unit, err = a.service.Unit(ctx); err != nil {
			return err
		}
	}
	if !running {
		s.Join = slices.Concat(s.Join, withoutTokens(r.join)) // the node chooses its address by the route to these hosts
		warnings, errs := agent.Check(ctx, agent.Options{Settings: s, System: a.sys}, a.service.Config)
		for _, warning := range warnings {
			fmt.Fprintln(progress, "warning:", warning)
		}
		if err := cmp.Or(append(errs, agent.CheckUnit(s, unit)...)...); err != nil {
			return usererr.Advised(usererr.Usagef("the node is enrolled, but its service cannot start with %s: %w; then repeat this command", a.service.Config, err))
		}
	}
	if err := a.service.Enable(ctx); err != nil {
		return &usererr.Error{Text: err.Error(), Cause: ctx.Err()}
	}
	if err := a.service.MarkEnrolled(unit); err != nil {
		fmt.Fprintf(progress, "warning: %v; fix that and repeat this command, or the service starts as an unsecured node if it loses its data directory\n", err)
	}
	if err := a.service.RecordDisk(ctx, s.DataDir); err != nil {
		fmt.Fprintf(progress, "warning: %v; fix that and repeat this command, or a second node may be created while the data disk is not mounted\n", err)
	}
	progress.show("starting meshkv.service")
	if err := a.service.Start(ctx); err != nil {
		return a.serviceError(ctx, err)
	}
	return nil
}

// serviceError explains why the service is not running. It prefers the agent's own
// report to cause.
func (a *app) serviceError(ctx context.Context, cause error) error {
	show, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()
	if unit, err := a.service.Unit(show); err == nil && unit.Status() != "" {
		cause = errors.New(unit.Status())
	}
	return &usererr.Error{Text: fmt.Sprintf("meshkv.service did not start: %v; 'journalctl -u meshkv' shows its log", cause), Cause: ctx.Err()}
}

// awaitService waits until the node at a.addr is ready, or until its service has failed. With
// orAlone, it also returns once the node has given up waiting for its first peer.
func (a *app) awaitService(ctx context.Context, progress *statusLine, orAlone bool) (ready bool, err error) {
	reason := "a response from the node"
	slow := time.After(slowStart)
	for {
		pending, err := a.pollWait(ctx, "", false)
		if err != nil || pending.text == "" {
			return err == nil, err
		}
		if orAlone && oldmessage.ReadyAlone.InText(pending.text) {
			return false, nil
		}
		if !expired(ctx) {
			reason = pending.text
			progress.show(truncateLine(cmp.Or(pending.progress, "waiting: "+reason)))
		}
		select {
		case <-slow:
			fmt.Fprintln(progress, "still waiting:", display.OneLine(reason))
		default:
		}
		if unit, err := a.service.Unit(ctx); err == nil && unit.Failed() {
			return false, a.serviceError(ctx, errors.New("the agent has exited"))
		}
		if wait.Sleep(ctx, servicePollInterval) != nil {
			return false, &usererr.Error{Text: "the agent keeps running, but is still waiting for: " + reason, Cause: ctx.Err()}
		}
	}
}

// describeRunning completes res from the node at a.addr, optionally with new join tokens.
func (a *app) describeRunning(ctx context.Context, res *enrollResult, withTokens bool) error {
	err := a.withNode(ctx, func(ctx context.Context, c remote.Node) error {
		st, err := c.Status(ctx)
		res.host = withoutPort(cmp.Or(st.MeshName, st.MeshAddr), remote.MeshPort)
		return err
	})
	if err != nil || !withTokens {
		return err
	}
	return a.withAdministrator(ctx, func(ctx context.Context, c administrator) error {
		servers, serversErr := c.NewJoinToken(ctx, client.JoinTokenOptions{Server: true, Valid: serverTokenTTL})
		members, membersErr := c.NewJoinToken(ctx, client.JoinTokenOptions{Valid: memberTokenTTL})
		if err := cmp.Or(serversErr, membersErr); err != nil {
			return fmt.Errorf("the node is running, but cannot create a join token: %w", err)
		}
		res.ServerJoin, res.MemberJoin = servers.Token+"@"+res.host, members.Token+"@"+res.host
		for _, host := range joinHosts(ctx, c, servers.Addr)[1:] {
			res.others += "," + host
		}
		return nil
	})
}

func (a *app) printEnrolled(r enrollRequest, res enrollResult) error {
	who, as := res.Name, ""
	if res.host != "" {
		who += " (" + res.host + ")"
	}
	if res.Server {
		as = " as a server"
	}
	var b strings.Builder
	switch {
	case !res.enrolled:
		fmt.Fprintf(&b, "%s already belongs to cluster %s%s\n", who, res.ClusterID, as)
	case r.join == nil:
		fmt.Fprintf(&b, "cluster %s created on %s\n", res.ClusterID, who)
	default:
		fmt.Fprintf(&b, "%s has joined cluster %s%s\n", who, res.ClusterID, as)
	}
	switch {
	case res.Run != "":
		fmt.Fprintf(&b, "this host has no systemd, or no meshkv.service; have your supervisor run:\n  %s\n", res.Run)
		if r.join == nil {
			fmt.Fprintf(&b, "then repeat '%s', which prints the commands for the other hosts\n", sudoIfRoot("meshkv init"))
		}
	case res.ServerJoin != "":
		fmt.Fprintf(&b, "  %-36s sudo meshkv join %s\n", forServers, res.ServerJoin+res.others)
		fmt.Fprintf(&b, "  %-36s sudo meshkv join %s\n", forMembers, res.MemberJoin+res.others)
		if res.Ready {
			b.WriteString("ready")
		} else {
			b.WriteString("this node becomes ready when another node has joined")
		}
	default:
		b.WriteString("ready\nto check the cluster, run: sudo meshkv status")
	}
	switch a.output {
	case formatJSON:
		return a.printJSON(res)
	case formatRaw:
		if res.Run != "" {
			fmt.Fprint(a.stderr, b.String())
		}
		if res.ServerJoin == "" {
			return nil
		}
		_, err := fmt.Fprintln(a.stdout, res.ServerJoin)
		return err
	}
	_, err := fmt.Fprintln(a.stdout, strings.TrimSuffix(b.String(), "\n"))
	return err
}
