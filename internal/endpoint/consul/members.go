package consul

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/node"
)

// apiVersion is the version of Consul that the server reports. It is the lowest on which Nomad
// places jobs with services.
const apiVersion = "1.8.0"

// A memberJSON is a member of the cluster as Consul's gossip layer describes it.
type memberJSON struct {
	Name   string
	Addr   string
	Port   int
	Tags   map[string]string
	Status int

	ProtocolMin, ProtocolMax, ProtocolCur int
	DelegateMin, DelegateMax, DelegateCur int
}

// The values of memberJSON.Status.
const (
	memberAlive  = 1
	memberLeft   = 3
	memberFailed = 4
)

func isServer(m client.Member) bool { return slices.Contains(m.Roles, "server") }

func (r *request) memberJSON(m client.Member) memberJSON {
	out := memberJSON{
		Name: m.Name, Status: memberAlive,
		ProtocolMin: 1, ProtocolMax: 5, ProtocolCur: 2, DelegateMin: 2, DelegateMax: 5, DelegateCur: 4, // as in Consul
		Tags: map[string]string{"role": "node", "dc": r.server.opts.Datacenter, "id": nodeID(m.Name), "build": apiVersion, "vsn": "2"},
	}
	host, port, _ := net.SplitHostPort(m.Addr) // an unknown address stays empty
	out.Addr = host
	out.Port, _ = strconv.Atoi(port)
	if isServer(m) {
		out.Tags["role"] = "consul"
	}
	switch m.Status {
	case client.MemberLeft:
		out.Status = memberLeft
	case client.MemberFailed:
		out.Status = memberFailed
	}
	return out
}

// members returns all members of the cluster, and the agent's own entry among them.
func (r *request) members() (all []client.Member, self client.Member, err error) {
	reply, err := r.api.Call(r.ctx, &client.Call{Op: client.OpMembers})
	if err != nil {
		return nil, self, err
	}
	all, _ = reply.Document.([]client.Member)
	i := slices.IndexFunc(all, func(m client.Member) bool { return m.Name == r.server.node.Name() })
	if i < 0 {
		return nil, self, fmt.Errorf("%w: the agent is not a member of a cluster", client.ErrUnavailable)
	}
	return all, all[i], nil
}

// listMembers lists all members. With ?wan, it lists the servers under their names in Consul's
// pool of all datacenters.
func listMembers(r *request) (any, error) {
	wan, err := r.boolParam("wan")
	if err != nil {
		return nil, err
	}
	members, _, err := r.members()
	if err != nil {
		return nil, err
	}
	out := []memberJSON{}
	for _, m := range members {
		member := r.memberJSON(m)
		if wan {
			member.Name += "." + r.server.opts.Datacenter
		}
		if !wan || isServer(m) {
			out = append(out, member)
		}
	}
	return filtered(r, out)
}

func describeAgent(r *request) (any, error) {
	members, self, err := r.members()
	return map[string]any{
		"Config": map[string]any{
			"Datacenter": r.server.opts.Datacenter, "NodeName": self.Name, "NodeID": nodeID(self.Name), "Server": isServer(self),
			"Version": apiVersion, "Revision": "meshkv " + node.Version(),
		},
		"DebugConfig": struct{}{},
		"Coord":       nil, // as in a Consul agent without network coordinates
		"Member":      r.memberJSON(self),
		"Meta":        nodeMeta(self.Zone, r.server.opts.NodeMeta),
		"Stats": map[string]map[string]string{ // what "consul info" prints
			"build":    {"version": apiVersion, "revision": "meshkv " + node.Version()},
			"consul":   {"server": strconv.FormatBool(isServer(self))},
			"serf_lan": {"members": strconv.Itoa(len(members))},
		},
	}, err
}

func listDatacenters(r *request) (any, error) { return []string{r.server.opts.Datacenter}, nil }

// leaderTimeout limits the search for the Raft leader.
const leaderTimeout = time.Second

// describeLeader returns the address of the leader of the servers' own Raft group. If
// there is none, it returns the agent's address. Clients take an empty result to mean
// that discovery is down, but the service catalog needs no leader.
func describeLeader(r *request) (any, error) {
	members, self, err := r.members()
	if err != nil || !slices.ContainsFunc(members, func(m client.Member) bool { return isServer(m) && m.Status == client.MemberAlive }) {
		return self.Addr, err
	}
	ctx, cancel := context.WithTimeout(r.ctx, leaderTimeout)
	defer cancel()
	group, _ := r.server.node.StrongInfo(ctx, "_system") // an error means that no leader is known
	if i := slices.IndexFunc(members, func(m client.Member) bool { return m.Name == group.Leader }); i >= 0 {
		return members[i].Addr, nil
	}
	return self.Addr, nil
}

func listServers(r *request) (any, error) {
	members, _, err := r.members()
	addrs := []string{}
	for _, m := range members {
		if isServer(m) && m.Status != client.MemberLeft {
			addrs = append(addrs, m.Addr)
		}
	}
	return addrs, err
}
