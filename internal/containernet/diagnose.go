package containernet

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/fanout"
	"github.com/meshkv/meshkv/internal/containernet/wireguard"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/internal/model/role"
)

// maxConcurrentPeers bounds how many peers are probed at once.
const maxConcurrentPeers = 128

// A Prober tests the network from one host. It changes nothing.
type Prober interface {
	// Ping sends one ICMP echo request of each IP packet size, without fragmentation, and returns
	// their round trips; 0 stands for no reply. It is safe for concurrent use.
	Ping(ctx context.Context, to netip.Addr, sizes []int) (rtts []time.Duration, err error)
	// Route returns the route that the kernel chooses for an address. It is safe for concurrent use.
	Route(to netip.Addr) (Route, error)
	// ForeignRoutes lists the routes of other programs in all tables, except for default routes.
	ForeignRoutes() ([]Use, error)
	// Uses is as in Kernel.
	Uses() ([]Use, error)
	// DroppedSources counts the packets from outside that were dropped because their source is in the
	// blocks of the named networks. The counts restart whenever the networks change.
	DroppedSources(ctx context.Context) (map[netip.Prefix]uint64, error)
	// ForwardingBlocked describes a setting that keeps h, the local host, from forwarding
	// its containers' packets. The cause is empty if there is none.
	ForwardingBlocked(ctx context.Context, h Host) (cause, fix string, err error)
}

// A Route is the kernel's decision about the packets for one address.
type Route struct {
	Device string // empty if the packets are rejected
	MTU    int    // 0 for that of the device
	Prefix netip.Prefix
	Rule   string // the routing rule that selects another table than the main one, as "ip rule" prints it
}

// hostProblem returns a problem that concerns one host.
func hostProblem(code problem.Code, host, cause, fix string) problem.Problem {
	return problem.Problem{Code: code, Nodes: []string{host}, Cause: cause, Fix: fix}
}

// A HostStatus is a host's record, and what [Examine] found out about it.
type HostStatus struct {
	Host
	// Agent is the status of the host's node, or "unknown" if it is not a member.
	Agent client.MemberStatus `json:"agent"`
	// Probe is "self", "ok", the code of the problem, or empty if the host was not probed.
	Probe string  `json:"probe"`
	RTT   float64 `json:"rtt_ms,omitempty"` // of a packet that fills the MTU
	Loss  float64 `json:"loss,omitempty"`   // fraction of the small probes that got no reply
	Path  *Path   `json:"path,omitempty"`   // nil if the host was not probed, or has no path
	// Untested lists the networks that Probe does not cover, for lack of containers to probe.
	Untested []string `json:"untested,omitempty"`

	connection client.MemberConnection // of the host's node
	peer       *wireguard.Peer         // the entry of the WireGuard device that the host is routed to, if any
}

// A Report describes the network as one host sees it.
type Report struct {
	Self     string            `json:"self"` // name of the probing host; empty if nothing was probed
	Hosts    []HostStatus      `json:"hosts"`
	Problems []problem.Problem `json:"-"`               // each concerns exactly one host
	Notes    []string          `json:"notes,omitempty"` // remarks about the probing host that are not problems
}

// ExamineOptions configure [Examine].
type ExamineOptions struct {
	// Cluster, Agent and Catalog are the host's agent. They are zero if it is down, which requires Local.
	Cluster client.Cluster
	Agent   client.Caller
	// Local is the state of this host. If it is nil, Examine only reads the records, and
	// ignores the remaining fields.
	Local *State
	Dir   string // state directory
	// OwnAgent means that Cluster is known to run on this machine, so another name than that in Local shows a rename.
	OwnAgent bool
	// Refusal is as in [Options].
	Refusal func(node string) string
	// Running reports whether this host's daemon runs.
	Running    bool
	Prober     Prober
	WireGuard  WireGuardDevice
	Containers ContainerProber
	Runtime    Runtime
	Catalog    client.ServiceCatalog // provides containers to probe
}

// Examine lists the hosts, and probes the path from this host to each of the others. It
// needs no quorum and, on a host of the network, no agent.
func Examine(ctx context.Context, o ExamineOptions) (Report, error) {
	if o.Cluster == nil {
		return examineAlone(ctx, o)
	}
	r := Report{Hosts: []HostStatus{}}
	hosts, err := Hosts(ctx, o.Cluster)
	if err != nil || len(hosts) == 0 && o.Local == nil {
		return r, err
	}
	members, err := o.Cluster.Members(ctx)
	if err != nil {
		return r, fmt.Errorf("list members: %w", err)
	}
	for _, h := range hosts {
		r.Hosts = append(r.Hosts, statusOf(h, members))
		for _, p := range h.Problems {
			r.Problems = append(r.Problems, hostProblem(problem.NetDaemon, h.Name, h.Name+" reports: "+p, "see 'journalctl -u meshkv-net' on "+h.Name))
		}
	}
	if i := slices.IndexFunc(members, func(m client.Member) bool { return m.Self }); i >= 0 && o.Local != nil && o.OwnAgent && members[i].Name != o.Local.Host.Name {
		r.Self = o.Local.Host.Name
		r.Problems = append(r.Problems, renamed(r.Self, members[i].Name))
		return r, nil
	}
	if o.Local != nil {
		err = r.probe(ctx, o, statusOf(o.Local.Host, members))
	}
	err = errors.Join(err, r.checkPresence(ctx, o))
	for _, h := range r.Hosts {
		if (h.Probe == "" || h.Probe == "ok") && (h.Agent == client.MemberLeft || h.Agent == "unknown") {
			r.Problems = append(r.Problems, hostDown(h))
		}
	}
	r.Problems = slices.DeleteFunc(r.Problems, func(p problem.Problem) bool { // the cluster frees the subnet of a disposable host
		return slices.ContainsFunc(members, func(m client.Member) bool {
			return m.Status != client.MemberAlive && role.IsDisposable(m.Roles) && slices.Contains(p.Nodes, m.Name)
		})
	})
	return r, err
}

// examineAlone is Examine for a host whose agent is down. It takes the hosts from the state directory.
func examineAlone(ctx context.Context, o ExamineOptions) (Report, error) {
	self := o.Local.Host
	stored, err := loadRoster(o.Dir)
	if err != nil {
		return Report{}, err
	}
	r := Report{Self: self.Name}
	for _, h := range append(peersOf(self, stored.Hosts), self) {
		r.Hosts = append(r.Hosts, statusOf(h, nil))
	}
	slices.SortFunc(r.Hosts, func(a, b HostStatus) int { return strings.Compare(a.Name, b.Name) })
	if o.Refusal(self.Name) == "" {
		r.add(problem.NetDaemon, "the agent does not answer, so the list of hosts may be outdated", "systemctl start meshkv")
	}
	err = r.probe(ctx, o, statusOf(self, nil))
	return r, err
}

func hostDown(h HostStatus) problem.Problem {
	return hostProblem(problem.NetHost, h.Name, fmt.Sprintf("%s holds the subnet %v, but its agent is %s", h.Name, h.Subnet, h.Agent),
		"start the host, or repair the network to it. This host may be the one that is cut off, so "+problem.CheckOtherSide+
			". If the host is gone permanently, free the subnet: meshkv force-leave "+h.Name)
}

// renamed describes a host whose agent has another name than the node that has joined the network.
func renamed(host, agent string) problem.Problem {
	return hostProblem(problem.NetDaemon, host,
		fmt.Sprintf("this machine has joined the network as %s, but its agent is now %s, so its containers lose their connections and names", host, agent),
		fmt.Sprintf("stop its containers, run 'meshkv net leave', and restart the unit meshkv-net. If the machine was renamed, and is not a clone, also run 'meshkv force-leave %s'", host))
}

// probe checks this host, and then its peers.
func (r *Report) probe(ctx context.Context, o ExamineOptions, own HostStatus) error {
	self := own.Host
	r.Self = self.Name
	if o.Local.Evicted != "" {
		r.Problems = append(r.Problems, hostProblem(problem.NetDaemon, self.Name, self.Name+" has lost its subnet: "+o.Local.Evicted, evictedAction))
		return nil
	}
	if reason := o.Refusal(self.Name); reason != "" {
		r.add(problem.NetClone, "the tunnel is stopped, because the cluster has refused the agent: "+reason, refusedAction)
		return nil
	}
	if !o.Running {
		r.Problems = append(r.Problems, hostProblem(problem.NetDaemon, self.Name, "'meshkv net run' is not running on "+self.Name+", so routes are not updated and containers have no DNS", "systemctl start meshkv-net"))
	}
	if rtts, err := o.Prober.Ping(ctx, self.TunnelAddr(), []int{smallProbe}); err != nil {
		return err
	} else if rtts[0] == 0 { // then no probe says anything about a peer
		r.Problems = append(r.Problems, hostProblem(problem.NetDaemon, self.Name, "the device "+self.Device()+" of "+self.Name+" is missing or does not answer", "start 'meshkv net run', and read its log"))
		return nil
	}
	if i := slices.IndexFunc(r.Hosts, func(h HostStatus) bool { return h.Name == self.Name }); i >= 0 {
		own.Reach = r.Hosts[i].Reach // which the state does not hold
	}
	if i := slices.IndexFunc(r.Hosts, func(h HostStatus) bool { return h.WireGuard != nil && !h.Removed && !h.Reach.Measures }); i >= 0 && own.Reach.NoRelay {
		r.Notes = append(r.Notes, "this host may relay despite --relay=false until no host runs version 0.4, as "+r.Hosts[i].Name+" does")
	}
	tunnel := tunnelProbe{Prober: o.Prober, agent: o.Agent, self: own}
	var peers []wireguard.Peer
	if self.WireGuard != nil {
		var err error
		if peers, err = o.WireGuard.Peers(); errors.Is(err, wireguard.ErrFrozen) {
			r.add(problem.NetDaemon, err.Error(), "kill that process; 'meshkv net run' then starts a new one")
			return nil
		} else if err != nil {
			return err
		}
		tunnel.deviceError = o.WireGuard.LastError()
	}
	r.findPaths(self, peers)
	if cause, fix, err := o.Prober.ForwardingBlocked(ctx, self); err != nil {
		return err
	} else if cause != "" {
		r.add(problem.NetForward, cause, fix)
	}

	local, err := r.probeContainers(ctx, o)
	if err != nil {
		return err
	}
	var containers []netip.Addr
	if o.Cluster != nil {
		containers, err = containerAddrs(ctx, o.Catalog)
	}
	if err != nil { // the tunnels can still be probed
		r.Problems = append(r.Problems, hostProblem(problem.NetDaemon, self.Name, "containers were not probed: "+err.Error(), "check the agent with 'meshkv status'"))
	}
	wg := fanout.New(maxConcurrentPeers)
	problems, errs := make([]problem.Problem, len(r.Hosts)), make([]error, len(r.Hosts))
	for i := range r.Hosts {
		switch h := &r.Hosts[i]; {
		case h.Name == self.Name:
			h.Probe = "self"
		case h.Network == self.Network:
			wg.Go(func() {
				if problems[i], errs[i] = tunnel.examine(ctx, h); errs[i] == nil && problems[i].Code == "" {
					problems[i], errs[i] = local.probePeer(r, h, containers)
				}
				if errs[i] != nil {
					problems[i] = problem.Problem{}
				} else if h.Probe = string(problems[i].Code); h.Probe == "" {
					h.Probe = "ok"
				}
			})
		}
	}
	wg.Wait()
	if o.Cluster == nil || err != nil {
		r.noteUntested("the test needs the agent's list of containers")
	} else {
		r.noteUntested("the test needs a running container at both ends")
	}
	r.Problems = append(r.Problems, slices.DeleteFunc(problems, func(p problem.Problem) bool { return p.Code == "" })...)
	if i := slices.IndexFunc(errs, func(err error) bool { return err != nil }); i >= 0 {
		return fmt.Errorf("probe %s: %w", r.Hosts[i].Name, errs[i])
	}
	routes, err := o.Prober.ForeignRoutes()
	r.checkRoutes(self, routes, local.incomplete || local.sources[NetworkName].Addr.IsValid())
	if self.Block().IsValid() {
		r.noteCutOff(ctx, o.Prober, self, routes)
	}
	return err
}

// Running reports whether a daemon uses the state directory.
func Running(k Kernel, dir string) (bool, error) {
	unlock, err := k.Lock(dir)
	if err == nil {
		unlock()
	} else if errors.Is(err, ErrLocked) {
		return true, nil
	}
	return false, err
}
