package advice

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/meshkv/meshkv/internal/base/oserr"
	"github.com/meshkv/meshkv/internal/cli/agent"
	"github.com/meshkv/meshkv/internal/cli/packaged"
	"github.com/meshkv/meshkv/internal/cli/remote"
)

// endpointPorts are the usual ports of Consul, etcd and Redis.
var endpointPorts = []string{"8500", "2379", "6379"}

// forConnection returns the advice for a target node that does not answer.
func forConnection(err error) string {
	var unreachable remote.UnreachableError
	if !errors.As(err, &unreachable) {
		return ""
	}
	switch addr := unreachable.Addr; {
	case strings.HasPrefix(addr, "/"):
		return "for a Unix socket, write --addr " + remote.UnixScheme + "/PATH"
	case strings.HasSuffix(addr, ":"+remote.MeshPort):
		return "port " + remote.MeshPort + " is for traffic between nodes; --addr takes the API address, whose default port is " + remote.APIPort
	case errors.As(err, new(*net.DNSError)):
		return "check the host name in --addr or MESHKV_ADDR"
	case accessDenied(err):
		return "" // the node may be running
	case oserr.Is(err, syscall.EHOSTUNREACH, syscall.ENETUNREACH):
		return "check the address in --addr or MESHKV_ADDR, and the firewalls on the way"
	case unreachable.Advise != nil && (errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, context.DeadlineExceeded)):
		return unreachable.Advise() + "; if the node is starting with a long --startup-wait, retry once its /readyz returns 200"
	case !oserr.Is(err, syscall.ECONNREFUSED) && slices.ContainsFunc(endpointPorts, func(port string) bool { return strings.HasSuffix(addr, ":"+port) }):
		return "that port is usually for clients of Consul, etcd or Redis; --addr takes the address of meshkv's own API, whose default port is " + remote.APIPort
	case unreachable.Advise != nil:
		return unreachable.Advise()
	}
	return ""
}

// unitTimeout limits the query for the state of the packaged service.
const unitTimeout = 2 * time.Second

// Start says how to start the node at addr. If addr belongs to this machine's node, service is its
// packaged service, and otherwise nil. dataDir is that node's data directory, or "" if none is known.
func Start(addr string, service *packaged.Service, dataDir string) string {
	if socket, ok := strings.CutPrefix(addr, remote.UnixScheme); ok && agent.LacksCertificate(filepath.Dir(socket)) {
		return "the node has no certificate, and opens its socket only once it has one; if it is running, it is waiting for a server " +
			"to enroll it, or is not secured; pass its API address to --addr for its status"
	}
	if service == nil && strings.HasPrefix(addr, remote.UnixScheme) {
		return "is the node running? Check --addr or MESHKV_ADDR; the socket is " + agent.SocketFile + " in the data directory of a secured node"
	}
	if service == nil {
		return "is the node running? Check --addr or MESHKV_ADDR; an agent's --http sets its API address, which is on loopback by default"
	}
	ctx, cancel := context.WithTimeout(context.Background(), unitTimeout)
	defer cancel()
	switch unit, _ := service.Unit(ctx); { // if systemd does not answer, the general advice remains
	case unit == nil && dataDir != "": // 'meshkv dev' would take the node's place, and lose the writes that it gets
		return "is the agent running? This machine has a node in " + dataDir + ", so start 'meshkv agent' again with its usual settings; --addr selects another node"
	case unit == nil:
		return "is the node running? 'meshkv dev' starts one; --addr or MESHKV_ADDR selects another"
	case unit.Failed():
		return "the meshkv service has failed; 'journalctl -u meshkv' shows why"
	case unit.Running():
		return "the meshkv service is running, but does not answer there; 'systemctl status meshkv' shows what it waits for, and --addr selects another address"
	case unit.Enabled():
		return "the meshkv service is stopped; 'sudo systemctl start meshkv' starts it"
	}
	return "the meshkv service is not enabled; 'sudo meshkv init' or 'sudo meshkv join' sets this host up"
}
