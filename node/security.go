package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/features"
	"github.com/meshkv/meshkv/internal/base/shortname"
	"github.com/meshkv/meshkv/node/api"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/security"
	"github.com/meshkv/meshkv/node/internal/strongspace"
)

// Errors that Start returns for a secured cluster. Match them with errors.Is.
var (
	// ErrOtherCluster indicates that the data directory has a certificate of another cluster
	// than the join token or CA in the configuration.
	ErrOtherCluster = security.ErrOtherCluster
	// ErrWrongCluster indicates that the server or CA belongs to another cluster than the join token.
	ErrWrongCluster = security.ErrWrongCluster
	// ErrNotAdmitted indicates that the cluster rejected this node, or that its certificate
	// has expired or was revoked. It matches client.ErrDenied.
	ErrNotAdmitted = security.ErrNotAdmitted
	// ErrNoServer indicates that no server answered the enrollment request in time.
	ErrNoServer = security.ErrNoServer
)

// Secured reports whether the node has a certificate, and so belongs to a secured cluster.
func (n *Node) Secured() bool { return n.credentials.Vault() != nil }

// ClusterID returns the cluster ID in the node's certificate, or "" if the node is not secured.
func (n *Node) ClusterID() string {
	if !n.Secured() {
		return ""
	}
	return n.credentials.Vault().ID().Cluster.String()
}

// Began reports whether this start of the node created a secured cluster; see [Config.Init].
func (n *Node) Began() bool { return n.credentials.Method() == security.MethodInit }

// Joined reports whether this start of the node enrolled in a secured cluster with a join token.
func (n *Node) Joined() bool { return n.credentials.Method() == security.MethodEnroll }

// JoinToken creates a join token for servers or for plain members, and returns it as
// TOKEN@HOST with this node's address, ready for [Config.Join]. Only a server of a
// secured cluster can create join tokens.
//
// The argument life is how long the token is valid, in whole seconds; 0 means that it
// never expires. The optional names are additional host names for the certificates of
// the nodes that enroll with the token.
func (n *Node) JoinToken(server bool, life time.Duration, names ...string) (string, error) {
	v := n.credentials.Vault()
	if v == nil {
		return "", fmt.Errorf("%w: this cluster is not secured; create a secured one with Config.Init", client.ErrBadRequest)
	}
	if v.Authority() == nil {
		return "", fmt.Errorf("%w: only a server can create join tokens: %s", client.ErrDenied, strings.Join(n.security.ServerAddrs(), ", "))
	}
	call := &client.Call{Op: client.OpJoinToken, Join: &client.JoinTokenOptions{Server: server, Valid: life, Names: names}}
	reply, err := n.serve.clients.Call(context.Background(), call)
	if err != nil {
		return "", err
	}
	addr := cmp.Or(n.meshName(), n.MeshAddr())
	if host, port, err := net.SplitHostPort(addr); err == nil && port == peers.MeshPort && !strings.Contains(host, ":") {
		addr = host
	}
	return reply.Document.(client.JoinToken).Token + "@" + addr, nil
}

// ServeLocal serves the API on the additional listener l until the node stops, and then
// closes l. Clients that connect through l have all permissions, so l should be a Unix
// socket in the data directory. [Config.AdminSocket] sets up such a listener.
func (n *Node) ServeLocal(l net.Listener) error {
	if n.serve.clients == nil {
		l.Close()
		return errors.New("cannot serve a local listener: the node serves no API, because Config.HTTP is off")
	}
	return n.serve.clients.Serve(l)
}

// API returns the server for the node's clients, or nil if the API is off. It is a low-level
// API, through which the endpoints for Redis and etcd execute their calls.
func (n *Node) API() *api.Server { return n.serve.clients }

// securityOptions returns the parts of the configuration that package security needs.
func (c Config) securityOptions() security.Options {
	o := security.Options{
		Name:          c.Name,
		Bind:          c.Bind,
		Join:          c.Join,
		Init:          c.Init,
		AuthorityFile: c.Authority,
		CertNames:     c.CertNames,
		CertAddr:      c.CertAddr,
		AllowCertAddr: c.AllowCertAddr,
		Server:        c.Server,
		Permissive:    c.Insecure,
		Network:       c.Network,
		Now:           c.now,
		Logger:        c.Logger,
		Archive:       c.archive,
	}
	o.SharedNames, o.AllowSharedNames = c.SharedNames, c.AllowSharedNames
	if !c.inMemory() {
		o.DataDir, o.IdentityPath = c.DataDir, filepath.Join(c.DataDir, identityFile)
	}
	return o
}

// planSecurity decides how the node obtains its certificate. It also returns a copy of
// c with long names shortened, the join tokens removed from Join, and the defaults of a secured node
// applied if the node will be secured. Both results are usable even if err is not nil.
func (c Config) planSecurity(ctx context.Context) (Config, *security.Plan, error) {
	if c.rescuedVault != nil {
		return c, security.PlanWith(c.rescuedVault), nil
	}
	c.Name, c.Server = shortname.Of(c.Name), c.Server || c.BootstrapExpect != 0
	c.BootstrapServers = slices.Clone(c.BootstrapServers)
	for i, name := range c.BootstrapServers {
		c.BootstrapServers[i] = shortname.Of(name)
	}
	plan, err := security.NewPlan(ctx, c.securityOptions())
	c.Join, c.secured = plan.Seeds, err == nil && plan.Method != security.MethodNone
	if c.secured {
		c.Bind = cmp.Or(c.Bind, "0.0.0.0:"+peers.MeshPort)
		c.Name = cmp.Or(c.Name, plan.StoredName())
		c.Server = c.Server || plan.IsServer() && !c.signsWithoutServing()
	}
	return c, plan, err
}

// signsWithoutServing reports whether the node uses Config.Authority only for its certificate, because
// the build has no Raft server. A node that has Raft replicas on disk must not silently abandon them.
func (c *Config) signsWithoutServing() bool {
	if features.Server || c.Authority == "" {
		return false
	}
	if c.inMemory() {
		return true
	}
	_, err := os.Stat(filepath.Join(c.DataDir, strongspace.Dir))
	return errors.Is(err, fs.ErrNotExist)
}

// openSecurity obtains the node's certificate with the options o. Before it creates a CA, it also looks for an
// existing cluster at the addresses from Config.Seeds.
func (c Config) openSecurity(ctx context.Context, plan *security.Plan, o security.Options) (_ *security.Credentials, err error) {
	if plan.Method == security.MethodInit {
		if o.Join, err = c.currentSeeds(ctx); err != nil {
			return nil, fmt.Errorf("look for an existing cluster before creating a CA: %w", err)
		}
	}
	return plan.Open(ctx, o)
}

// newSecurity returns the component that maintains the node's credentials.
func (n *Node) newSecurity() *security.Manager {
	return security.NewManager(n.credentials, security.Cluster{
		Mesh:        n.mesh,
		Directory:   n.directory,
		Links:       n.links,
		Owners:      n.owners,
		Drops:       &n.drops,
		Logger:      n.log,
		HasReplicas: n.strong.HasReplicasOn,
		Survey:      n.health.Survey,
		ForceLeave:  n.removeMember,
	})
}
