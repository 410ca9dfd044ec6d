package doctor

import (
	"context"
	"fmt"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/reply"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/trust"
)

// localLacksServices reports whether the client "local", as which DNS queries run, may read no
// service. It reports false if the cluster is not secured, or does not list its clients.
func localLacksServices(ctx context.Context, c remote.Node) bool {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	clients, err := reply.Document[[]client.Access](c.Call(ctx, &client.Call{Op: client.OpClients}))
	coversAService := func(text string) bool {
		g, err := trust.ParseGrant(trust.Read, text)
		return err == nil && g.Allows(trust.Read, client.ServicesKeyspace, trust.Prefix(g.Prefix))
	}
	return err == nil && !slices.ContainsFunc(clients, func(a client.Access) bool {
		return a.Name == "local" && slices.ContainsFunc(a.Read, coversAService)
	})
}

// dnsNodes returns the names of the agents that serve DNS, except those that --insecure lets
// answer without permissions.
func (e *Survey) dnsNodes() (names []string) {
	for _, n := range e.responding() {
		if serves("dns")(n) && n.settings["insecure"] != true {
			names = append(names, n.Name)
		}
	}
	return names
}

// checkDNS reports that DNS refuses all lookups for lack of a permission.
func (e *Survey) checkDNS() []problem.Problem {
	if !e.dnsDenied {
		return nil
	}
	nodes := e.dnsNodes()
	return []problem.Problem{{
		Code: problem.DNSDenied, Nodes: nodes,
		Cause: fmt.Sprintf("DNS on %s refuses every query for a service or node, because the client local may not read %s", formatNames(nodes), client.ServicesKeyspace),
		Fix:   "run 'meshkv token local --read _services' on a server; everyone who can reach a DNS port can then look up all services",
	}}
}
