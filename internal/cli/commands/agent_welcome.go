package commands

import (
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/internal/cli/agent"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/node"
)

// Default lifetimes of join tokens.
const (
	serverTokenTTL = time.Hour
	memberTokenTTL = 24 * time.Hour
)

// Labels of the two printed join commands.
const (
	forServers = "two more servers, within an hour:"
	forMembers = "all other machines, for 24 hours:"
)

// printWelcome tells the user on a terminal that the node has created or joined a
// secured cluster. It prints nothing without a terminal, because join tokens must not
// end up in a log.
func (a *app) printWelcome(stderr *statusLine, n *node.Node, s agent.Settings) {
	var out io.Writer = stderr
	if !stderr.terminal {
		if !isTerminal(a.stdout) || a.output != formatTable {
			return
		}
		out = a.stdout
	}
	host, _, err := net.SplitHostPort(n.MeshAddr())
	if err != nil {
		host = n.MeshAddr()
	}
	switch {
	case n.Began():
		fmt.Fprintf(out, "cluster %s created on %s (%s)\n", n.ClusterID(), n.Name(), host)
		for _, line := range []struct {
			who    string
			server bool
			valid  time.Duration
		}{{forServers, true, serverTokenTTL}, {forMembers, false, memberTokenTTL}} {
			join, err := n.JoinToken(line.server, line.valid)
			if err != nil {
				fmt.Fprintf(out, "  cannot create a join token: %s\n", display.OneLine(err.Error()))
				continue
			}
			fmt.Fprintf(out, "  %-36s %s\n", line.who, a.joinCommandLine(join, true))
		}
	case s.Init:
		fmt.Fprintf(out, "%s (%s) already belongs to cluster %s; 'meshkv join-token' prints the command for other machines\n", n.Name(), host, n.ClusterID())
	case n.Joined():
		as := ""
		if s.Authority != "" || slices.ContainsFunc(s.Join, func(join string) bool { return strings.HasPrefix(join, "mkvs_") }) {
			as = " as a server"
		}
		fmt.Fprintf(out, "%s (%s) has joined cluster %s%s\n", n.Name(), host, n.ClusterID(), as)
	}
}

// startedAsRoot is evaluated at startup, because the agent later switches to the user
// that owns its data directory.
var startedAsRoot = os.Geteuid() == 0

// joinCommandLine returns the command that adds another machine, which is assumed to be
// installed like this one: with the packaged service, or without. Output that is not for a
// terminal always has "agent --join", because scripts parse that command or add flags to it.
func (a *app) joinCommandLine(join string, terminal bool) string {
	if terminal && a.service.HasConfig() {
		return "sudo meshkv join " + join
	}
	return sudoIfRoot("meshkv agent --join " + join)
}

// sudoIfRoot prefixes a command with sudo if this process was started as root.
func sudoIfRoot(command string) string {
	if startedAsRoot {
		return "sudo " + command
	}
	return command
}
