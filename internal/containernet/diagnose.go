package containernet

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/containernet/vxlan"
	"github.com/meshkv/meshkv/internal/containernet/wireguard"
	"github.com/meshkv/meshkv/internal/model/problem"
)

const (
	smallProbe = 64 // bytes
	// maxConcurrentPeers bounds how many peers are probed at once.
	maxConcurrentPeers = 128
	// mtuResolution is the precision, in bytes, to which the path MTU is measured.
	mtuResolution = 8
)

// A Prober tests the network from one host. It changes nothing.
type Prober interface {
	// Ping sends ICMP echo requests of the given IP packet size, without fragmentation.
	// It is safe for concurrent use.
	Ping(ctx context.Context, to netip.Addr, size int) (rtt time.Duration, replied bool, err error)
	// ForwardingBlocked describes a setting that keeps h, the local host, from forwarding
	// its containers' packets. The cause is empty if there is none.
	ForwardingBlocked(ctx context.Context, h Host) (cause, fix string, err error)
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
	Path  *Path   `json:"path,omitempty"`   // nil if the host was not probed, or has no path

	connection client.MemberConnection // of the host's node
	admitted   bool                    // the WireGuard device has a route to the host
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
	Cluster client.Cluster
	// Local is the state of this host. If it is nil, Examine only reads the records, and
	// ignores the remaining fields.
	Local *State
	// Running reports whether this host's daemon runs.
	Running    bool
	Prober     Prober
	WireGuard  WireGuardDevice
	Containers ContainerProber
	Runtime    Runtime
	Catalog    client.ServiceCatalog // provides containers to probe
}

// Examine lists the hosts, and probes the path from this host to each of the others. It
// needs no quorum.
func Examine(ctx context.Context, o ExamineOptions) (Report, error) {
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
	if o.Local != nil {
		err = r.probe(ctx, o, statusOf(o.Local.Host, members))
	}
	for _, h := range r.Hosts {
		if h.Probe == "" && (h.Agent == client.MemberLeft || h.Agent == "unknown") {
			r.Problems = append(r.Problems, hostDown(h))
		}
	}
	return r, err
}

func hostDown(h HostStatus) problem.Problem {
	return hostProblem(problem.NetHost, h.Name, fmt.Sprintf("%s holds the subnet %v, but its agent is %s", h.Name, h.Subnet, h.Agent),
		fmt.Sprintf("start the host, or repair the network to it. If it is gone permanently, free the subnet: meshkv force-leave %s", h.Name))
}

// probe checks this host, and then its peers.
func (r *Report) probe(ctx context.Context, o ExamineOptions, own HostStatus) error {
	self := own.Host
	r.Self = self.Name
	if o.Local.Evicted != "" {
		r.Problems = append(r.Problems, hostProblem(problem.NetDaemon, self.Name, self.Name+" has lost its subnet: "+o.Local.Evicted, evictedAction))
		return nil
	}
	if !o.Running {
		r.Problems = append(r.Problems, hostProblem(problem.NetDaemon, self.Name, "'meshkv net run' is not running on "+self.Name+", so routes are not updated and containers have no DNS", "systemctl start meshkv-net"))
	}
	if _, up, err := o.Prober.Ping(ctx, self.TunnelAddr(), smallProbe); err != nil {
		return err
	} else if !up { // then no probe says anything about a peer
		r.Problems = append(r.Problems, hostProblem(problem.NetDaemon, self.Name, "the device "+self.Device()+" of "+self.Name+" is missing or does not answer", "start 'meshkv net run', and read its log"))
		return nil
	}
	var peers []wireguard.Peer
	if self.WireGuard != nil {
		var err error
		if peers, err = o.WireGuard.Peers(); err != nil {
			return err
		}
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
	containers, err := containerAddrs(ctx, o.Catalog)
	if err != nil { // the tunnels can still be probed
		r.Problems = append(r.Problems, hostProblem(problem.NetDaemon, self.Name, "containers were not probed: "+err.Error(), "check the agent with 'meshkv status'"))
	}
	var wg sync.WaitGroup
	slots := make(chan struct{}, maxConcurrentPeers)
	problems, errs := make([]problem.Problem, len(r.Hosts)), make([]error, len(r.Hosts))
	for i := range r.Hosts {
		switch h := &r.Hosts[i]; {
		case h.Name == self.Name:
			h.Probe = "self"
		case h.Network == self.Network:
			slots <- struct{}{}
			wg.Go(func() {
				defer func() { <-slots }()
				p := pinger{Prober: o.Prober}
				if problems[i] = p.examine(ctx, own, h); p.err == nil && problems[i].Code == "" {
					problems[i], p.err = local.probePeer(h.Host, containers)
				}
				if p.err != nil {
					problems[i], errs[i] = problem.Problem{}, p.err
				} else if h.Probe = string(problems[i].Code); h.Probe == "" {
					h.Probe = "ok"
				}
			})
		}
	}
	wg.Wait()
	r.Problems = append(r.Problems, slices.DeleteFunc(problems, func(p problem.Problem) bool { return p.Code == "" })...)
	if i := slices.IndexFunc(errs, func(err error) bool { return err != nil }); i >= 0 {
		return fmt.Errorf("probe %s: %w", r.Hosts[i].Name, errs[i])
	}
	return nil
}

// A pinger probes one peer. After an error, its results are meaningless.
type pinger struct {
	Prober
	rtt time.Duration // of the last reply
	err error
}

func (p *pinger) reaches(ctx context.Context, to netip.Addr, size int) (replied bool) {
	if p.err == nil {
		p.rtt, replied, p.err = p.Ping(ctx, to, size)
	}
	return replied
}

// examine narrows down the cause of a failure with two probes: a small packet to the
// peer's tunnel, and one that fills the MTU.
func (p *pinger) examine(ctx context.Context, self HostStatus, peer *HostStatus) problem.Problem {
	if !p.reaches(ctx, peer.TunnelAddr(), smallProbe) {
		if peer.Removed || peer.Agent != client.MemberAlive && !p.reaches(ctx, peer.Underlay, smallProbe) {
			return hostDown(*peer)
		}
		return tunnelProblem(self, *peer)
	}

	mtu, overhead := min(self.MTU, peer.MTU), vxlan.Overhead
	if self.WireGuard != nil {
		overhead = wireguard.Overhead
	}
	if !p.reaches(ctx, peer.TunnelAddr(), mtu) {
		passes, fails := smallProbe, mtu
		for fails-passes > mtuResolution {
			if size := (passes + fails) / 2; p.reaches(ctx, peer.TunnelAddr(), size) {
				passes = size
			} else {
				fails = size
			}
		}
		return hostProblem(problem.NetMTU, peer.Name,
			fmt.Sprintf("wrong MTU: packets of %d bytes reach %s, but those of %d bytes do not", passes, peer.Name, mtu),
			fmt.Sprintf("raise the MTU between %v and %v to %d, or use 'meshkv net run --mtu %d' on all hosts", self.Underlay, peer.Underlay, mtu+overhead, passes))
	}
	peer.RTT = float64(p.rtt.Microseconds()) / 1000
	if self.MTU != peer.MTU {
		return hostProblem(problem.NetMTU, peer.Name, fmt.Sprintf("wrong MTU: %s uses %d, but %s uses %d", peer.Name, peer.MTU, self.Name, self.MTU),
			fmt.Sprintf("use 'meshkv net run --mtu %d' on all hosts", mtu))
	}
	return problem.Problem{}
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
