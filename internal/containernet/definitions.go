package containernet

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
)

const (
	// definitionPrefix precedes the name of a network in the key of its definition, in HostsKeyspace.
	definitionPrefix = "network/named/"

	// AwaitHosts waits ownTimeout for the host of the agent, and peerTimeout for the others.
	ownTimeout, peerTimeout = 20 * time.Second, 3 * time.Second
	awaitInterval           = 50 * time.Millisecond
)

// A Definition asks every host for a named network. It holds no subnets, so concurrent
// definitions with one name describe the same network.
type Definition struct {
	Name  string       `json:"name"`
	Range netip.Prefix `json:"range"` // of all named networks
}

func decodeDefinition(e client.Entry) (d Definition, ok bool) {
	err := json.Unmarshal(e.Value, &d)
	return d, err == nil && e.Key == definitionPrefix+d.Name && CheckName(d.Name) == nil && d.Range.IsValid()
}

// A NetworkStatus describes the shared network or a named one.
type NetworkStatus struct {
	Name  string       `json:"name"`
	Range netip.Prefix `json:"range"` // from which its subnets come
	// Removed means that the network has no definition, and that some hosts still have it.
	Removed    bool              `json:"removed,omitempty"`
	Hosts      []SegmentStatus   `json:"hosts"` // every host, unless the network is removed
	Containers []ContainerStatus `json:"containers"`
}

// A SegmentStatus describes a network on one host.
type SegmentStatus struct {
	Name    string              `json:"name"`
	Agent   client.MemberStatus `json:"agent"`
	Subnet  netip.Prefix        `json:"subnet,omitzero"`
	Ready   bool                `json:"ready"`
	Problem string              `json:"problem,omitempty"`

	supported bool // the host's record shows that its daemon knows named networks
}

// Describe returns the state of the network on one of its hosts, in words.
func (n NetworkStatus) Describe(h SegmentStatus) string {
	switch reachable := h.Agent == client.MemberAlive; {
	case n.Removed && !reachable:
		return fmt.Sprintf("unreachable; it keeps %v until it is back and its containers on the network are gone", h.Subnet)
	case n.Removed:
		return cmp.Or(h.Problem, fmt.Sprintf("keeps %v until it has learned of the removal and its containers on the network are gone", h.Subnet))
	case h.Ready && !reachable:
		return "unreachable; it was ready when last seen"
	case h.Ready:
		return "ready"
	case !reachable:
		return "unreachable; it creates the network when it is back"
	case h.Problem != "":
		return h.Problem
	case h.Subnet.IsValid():
		return "not ready yet; its runtime has not finished creating the network"
	case h.supported:
		return "not ready yet; 'meshkv net run' there is slow or stopped"
	}
	return "not ready yet; 'meshkv net run' there is slow, stopped, or older than version 0.5"
}

// A ContainerStatus is a container as the service catalog knows it.
type ContainerStatus struct {
	Name    string `json:"name"`
	Host    string `json:"host"`
	Address string `json:"address"`
	Project string `json:"project,omitempty"`
}

// Networks lists the shared network, followed by the named ones. It needs no quorum, and returns
// ErrNotJoined if the network has no hosts.
func Networks(ctx context.Context, c client.Cluster, catalog client.ServiceCatalog) ([]NetworkStatus, error) {
	hosts, definitions, err := readNamed(ctx, c)
	if err != nil {
		return nil, err
	}
	members, err := c.Members(ctx)
	if err != nil {
		return nil, fmt.Errorf("list members: %w", err)
	}
	all, err := catalog.Instances(ctx, &client.ServiceQuery{Tags: []string{ContainerTag}})
	if err != nil {
		return nil, fmt.Errorf("list containers: %w", err)
	}
	named := map[string]NetworkStatus{}
	for _, h := range hosts {
		for _, b := range h.Named.Networks {
			named[b.Name] = NetworkStatus{Name: b.Name, Range: h.Named.Range, Removed: true}
		}
	}
	for _, d := range definitions {
		named[d.Name] = NetworkStatus{Name: d.Name, Range: d.Range}
	}
	networks := slices.SortedFunc(maps.Values(named), func(a, b NetworkStatus) int { return strings.Compare(a.Name, b.Name) })
	networks = slices.Insert(networks, 0, NetworkStatus{Name: NetworkName, Range: hosts[0].Network.Range})
	for i := range networks {
		n := &networks[i]
		for _, h := range hosts {
			if s := segmentStatus(statusOf(h, members), n.Name); !n.Removed || s.Subnet.IsValid() {
				n.Hosts = append(n.Hosts, s)
			}
		}
		n.Containers = []ContainerStatus{}
		for _, instance := range all.Instances {
			if c, ok := containerOf(instance.Service); ok && cmp.Or(c.Network, NetworkName) == n.Name {
				n.Containers = append(n.Containers, ContainerStatus{c.Name, instance.Node.Name, c.Addr.String(), c.Project})
			}
		}
	}
	return networks, nil
}

// FindNetwork returns the network with that name, or an error that matches client.ErrNotFound.
func FindNetwork(networks []NetworkStatus, name string) (NetworkStatus, error) {
	if i := slices.IndexFunc(networks, func(n NetworkStatus) bool { return n.Name == name }); i >= 0 {
		return networks[i], nil
	}
	return NetworkStatus{}, fmt.Errorf("%w: there is no network %.40q; 'meshkv net ls' lists them", client.ErrNotFound, name)
}

func segmentStatus(h HostStatus, network string) SegmentStatus {
	s := SegmentStatus{Name: h.Name, Agent: h.Agent, supported: h.Named.Epoch > 0 || h.Reach.Measures}
	if b, ok := h.Named.find(network); ok {
		s.Subnet, s.Ready = h.subnetOf(b), b.Ready
	} else if network == NetworkName {
		s.Subnet, s.Ready = h.Subnet, true
	}
	problems := map[string]string{}
	for _, p := range h.Problems {
		task, text, _ := strings.Cut(p, ": ")
		problems[task] = text
	}
	// While the runtime does not answer, the host does not update the problem of each network.
	s.Problem = cmp.Or(problems[bindingTask(network)], problems[runtimeTask], problems[networkTask(network)])
	if s.Ready = s.Ready && s.Problem == ""; !s.Ready {
		s.Problem = cmp.Or(s.Problem, problems[firewallTask])
	}
	return s
}

// NoHostsError returns the error for a network without hosts, which matches ErrNotJoined and names the next step.
func NoHostsError(ctx context.Context, c client.Cluster) error {
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	next := "run 'meshkv net run' on every host, after 'meshkv net init RANGE' if the network is new" // without a quorum, that is unknown
	if _, err := readPool(ctx, c); err == nil {
		next = "run 'meshkv net run' on every host"
	} else if errors.Is(err, ErrNoNetwork) {
		next = "run 'meshkv net init RANGE' once, and 'meshkv net run' on every host"
	}
	return fmt.Errorf("%w, and no other host is: %s", ErrNotJoined, next)
}

// readNamed returns at least one host, and the definitions in the order of their names.
func readNamed(ctx context.Context, c client.Cluster) (hosts []Host, definitions []Definition, err error) {
	if hosts, err = Hosts(ctx, c); err != nil {
		return nil, nil, err
	} else if len(hosts) == 0 {
		return nil, nil, NoHostsError(ctx, c)
	}
	ks, err := c.Keyspace(ctx, HostsKeyspace)
	if err != nil {
		return nil, nil, err
	}
	for e, err := range ks.List(ctx, definitionPrefix, nil) {
		if err != nil {
			return nil, nil, fmt.Errorf("list networks: %w", err)
		}
		if d, ok := decodeDefinition(e); ok {
			definitions = append(definitions, d)
		}
	}
	return hosts, definitions, nil
}

// CreateNetwork defines a named network, unless it exists. It needs no quorum. A zero d.Range
// selects the range that is in use, or else the default. The first network's range must pass checkRange.
func CreateNetwork(ctx context.Context, c client.Cluster, d Definition, checkRange func(netip.Prefix) error) error {
	if err := CheckName(d.Name); err != nil {
		return err
	}
	hosts, definitions, err := readNamed(ctx, c)
	if err != nil {
		return err
	}
	var inUse netip.Prefix
	for _, other := range definitions {
		inUse = cmp.Or(inUse, other.Range)
	}
	for _, h := range hosts {
		inUse = cmp.Or(inUse, h.Named.Range)
	}
	d.Range = cmp.Or(d.Range, inUse, hosts[0].Network.defaultNamedRange())
	if err := hosts[0].Network.checkNamedRange(d.Range); err != nil {
		return err
	}
	switch {
	case slices.Contains(definitions, d):
		return nil
	case len(definitions) >= MaxNamed:
		return fmt.Errorf("%w: there are already %d named networks, and a host has room for %d; remove one with 'meshkv net rm'", client.ErrPoolExhausted, len(definitions), MaxNamed)
	case !inUse.IsValid():
		if err := checkRange(d.Range); err != nil {
			return rangeError(err)
		}
		if err := checkMembers(ctx, c, hosts, d.Range); err != nil {
			return err
		}
	case d.Range != inUse:
		return fmt.Errorf("%w: the named networks use the range %v; to change it, first remove all of them", client.ErrConflict, inUse)
	}
	value, err := json.Marshal(d)
	if err != nil {
		return err
	}
	ks, err := c.Keyspace(ctx, HostsKeyspace)
	if err == nil {
		_, err = ks.Put(ctx, definitionPrefix+d.Name, value, &client.PutOptions{Durable: true})
	}
	return err
}

// checkMembers returns an error if r contains the address of a member or of a tunnel. A host that reaches it through
// its default gateway has no overlapping route, and once it is cut off, it may not learn of a removal.
func checkMembers(ctx context.Context, c client.Cluster, hosts []Host, r netip.Prefix) error {
	members, err := c.Members(ctx)
	if err != nil {
		return fmt.Errorf("list members: %w", err)
	}
	owners := map[netip.Addr]string{}
	for _, m := range members {
		if addr, err := netip.ParseAddrPort(m.Addr); err == nil && m.Status != client.MemberLeft {
			owners[addr.Addr()] = m.Name
		}
	}
	for _, h := range hosts {
		owners[h.Underlay], owners[h.LocalAddr()] = h.Name, h.Name
	}
	for _, addr := range slices.SortedFunc(maps.Keys(owners), netip.Addr.Compare) {
		if r.Contains(addr) {
			return rangeError(fmt.Errorf("the range %v contains %v, the address of %s", r, addr, owners[addr]))
		}
	}
	return nil
}

// rangeError replaces the advice in an error of Kernel.CheckRange, which concerns the shared network.
func rangeError(err error) error {
	cause, _, _ := strings.Cut(strings.TrimPrefix(err.Error(), client.ErrConflict.Error()+": "), "; ")
	return fmt.Errorf("%w: %s; choose another range with 'meshkv net create NAME --range', after removing any named networks", client.ErrConflict, cause)
}

// RemoveNetwork deletes the definition of a named network, unless the agent knows of containers
// on it. It needs no quorum. Each host keeps its subnet until it has no container there.
func RemoveNetwork(ctx context.Context, c client.Cluster, catalog client.ServiceCatalog, name string) error {
	if name == NetworkName {
		return fmt.Errorf("%w: %s is the shared network; 'meshkv net leave' removes it from a host", client.ErrBadRequest, name)
	}
	networks, err := Networks(ctx, c, catalog)
	if err != nil {
		return err
	}
	n, err := FindNetwork(networks, name)
	if err != nil {
		return err
	}
	if containers := n.Containers; len(containers) > 0 {
		var names []string
		for _, c := range containers[:min(len(containers), maxNamedHosts)] {
			names = append(names, c.Name+" on "+c.Host)
		}
		return fmt.Errorf("%w: the network %s is in use by %s; remove all its containers first, or run 'meshkv force-leave' for a host that is gone",
			client.ErrConflict, name, strings.Join(names, ", "))
	}
	ks, err := c.Keyspace(ctx, HostsKeyspace)
	if err == nil {
		_, err = ks.Delete(ctx, definitionPrefix+name, &client.DeleteOptions{Durable: true})
	}
	return err
}

// AwaitHosts waits briefly until the live hosts have created or removed a network, or report why
// they cannot. It returns the network's last status, which has no hosts once the network is gone.
func AwaitHosts(ctx context.Context, c client.Cluster, catalog client.ServiceCatalog, name string) (NetworkStatus, error) {
	status, err := c.Status(ctx)
	if err != nil {
		return NetworkStatus{}, err
	}
	for start := time.Now(); ; {
		networks, err := Networks(ctx, c, catalog)
		n, gone := FindNetwork(networks, name)
		if gone != nil {
			return NetworkStatus{Name: name, Removed: true, Hosts: []SegmentStatus{}, Containers: []ContainerStatus{}}, err
		}
		awaited := func(h SegmentStatus) bool {
			timeout := peerTimeout
			if h.Name == status.Name {
				timeout = ownTimeout
			}
			settled := h.Problem != "" || h.Ready && !n.Removed
			return !settled && h.Agent == client.MemberAlive && time.Since(start) < timeout
		}
		if !slices.ContainsFunc(n.Hosts, awaited) || wait.Sleep(ctx, awaitInterval) != nil {
			return n, nil
		}
	}
}
