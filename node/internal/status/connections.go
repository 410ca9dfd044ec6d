package status

import (
	"fmt"

	"github.com/meshkv/meshkv/internal/base/connlimit"
	"github.com/meshkv/meshkv/internal/model/problem"
)

// A connectionLimit is the use of one limit on inbound connections.
type connectionLimit struct {
	connlimit.Usage
	name string // the label of the metrics, and the subject of the problem
}

// connectionLimits returns the limits on inbound connections. Of those for clients, the
// narrowest comes first.
func (r *Reporter) connectionLimits() []connectionLimit {
	open, limit := r.cfg.Mesh.APIConnCount()
	all := []connectionLimit{{connlimit.Usage{Open: open, Max: limit}, "peers"}}
	open, limit = r.cfg.Mesh.GatewayConnCount()
	all = append(all, connectionLimit{connlimit.Usage{Open: open, Max: limit}, "gateway"})
	if r.cfg.API != nil {
		u := r.cfg.API.ConnUsage()
		all = append(all, connectionLimit{u.Socket, "socket"}, connectionLimit{u.Address, "address"}, connectionLimit{u.Port, "port"}, connectionLimit{u.Clients, "clients"})
	}
	return all
}

// connectionWarnings warns about the limits of which 80% are in use. For clients it reports
// only the narrowest one, which names the culprit.
func connectionWarnings(limits []connectionLimit) (all []problem.Problem) {
	const raise = "A limit on open files below 65536 (LimitNOFILE of the service, or ulimit -n) lowers the connection limits"
	for _, l := range limits {
		if !l.High() {
			continue
		}
		whose, fix := "of clients", "look for a client that leaks connections, or spread the clients over more nodes. "+raise
		switch l.name {
		case "peers":
			whose, fix = "from other nodes", "run the etcd and Consul endpoints on fewer agents. "+raise
		case "gateway":
			whose, fix = "that it carries as a gateway", "publish the addresses of more machines of this site"
		case "socket":
			whose, fix = "to the Unix socket", "look for a local process that leaks connections. "+raise
		case "address", "port":
			whose = "to " + l.Holder
		}
		all = append(all, problem.Problem{
			Code: problem.Connections, Subject: l.name, Fix: fix,
			Cause: fmt.Sprintf("this node has %d connections %s, and refuses more than %d", l.Open, whose, l.Max),
		})
		if l.Holder != "" {
			break
		}
	}
	return all
}
