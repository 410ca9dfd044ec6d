package containernet

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/protocol"
)

const (
	// definitionPrefix precedes the name of a network in the key of its definition, in HostsKeyspace.
	definitionPrefix = "network/named/"
	// internalSuffix follows the name in the key of an internal network. Version 0.5 ignores such a
	// key, so it can neither overwrite the definition nor create an ordinary network from it.
	internalSuffix = ".internal"
	// internalMarker is the value under the ordinary key of an internal network. It is no valid definition.
	// The network exists only while that key does, because "net rm" of version 0.5 deletes no other.
	internalMarker = `{"internal":true}`

	// AwaitHosts waits ownTimeout for the host of the agent, and peerTimeout for the others.
	ownTimeout, peerTimeout = 20 * time.Second, 3 * time.Second
	awaitInterval           = 50 * time.Millisecond
)

// A Definition asks every host for a named network. It holds no subnets, so concurrent
// definitions with one name describe the same network.
type Definition struct {
	Name     string       `json:"name"`
	Range    netip.Prefix `json:"range"`              // of all named networks
	Internal bool         `json:"internal,omitempty"` // see Policy
}

func (d Definition) key() string {
	if d.Internal {
		return definitionPrefix + d.Name + internalSuffix
	}
	return definitionPrefix + d.Name
}

// decodeDefinitions returns the valid definitions, sorted by name. If a name has both an internal and
// an ordinary definition, the network is internal, with the range that version 0.5 sees. See also internalMarker.
func decodeDefinitions(entries iter.Seq[client.Entry]) []Definition {
	byName, keys := map[string]Definition{}, map[string]bool{}
	for e := range entries {
		keys[e.Key] = true
		var d Definition
		valid := json.Unmarshal(e.Value, &d) == nil && e.Key == d.key() && CheckName(d.Name) == nil && d.Range.IsValid()
		if !valid {
			continue
		}
		other, both := byName[d.Name]
		if both && d.Internal {
			d.Range = other.Range
		}
		d.Internal = d.Internal || both
		byName[d.Name] = d
	}
	maps.DeleteFunc(byName, func(name string, _ Definition) bool { return !keys[definitionPrefix+name] })
	return slices.SortedFunc(maps.Values(byName), func(a, b Definition) int { return strings.Compare(a.Name, b.Name) })
}

func findDefinition(definitions []Definition, name string) (Definition, bool) {
	i := slices.IndexFunc(definitions, func(d Definition) bool { return d.Name == name })
	if i < 0 {
		return Definition{}, false
	}
	return definitions[i], true
}

// A NetworkStatus describes the shared network or a named one.
type NetworkStatus struct {
	Name  string       `json:"name"`
	Range netip.Prefix `json:"range"` // from which its subnets come
	// Removed means that the network has no definition, and that some hosts still have it.
	Removed    bool              `json:"removed,omitempty"`
	Hosts      []SegmentStatus   `json:"hosts"` // every host, unless the network is removed
	Containers []ContainerStatus `json:"containers"`
	Internal   bool              `json:"internal,omitempty"` // see Policy
	// Notes are remarks on the creation or removal of the network.
	Notes []string `json:"notes,omitempty"`
}

// ReadyHosts counts the hosts that have the network, and whose agent is alive.
func (n NetworkStatus) ReadyHosts() (count int) {
	for _, h := range n.Hosts {
		if h.Ready && h.Agent == client.MemberAlive {
			count++
		}
	}
	return count
}

// A SegmentStatus describes a network on one host.
type SegmentStatus struct {
	Name    string              `json:"name"`
	Agent   client.MemberStatus `json:"agent"`
	Subnet  netip.Prefix        `json:"subnet,omitzero"`
	Ready   bool                `json:"ready"`
	Problem string              `json:"problem,omitempty"`

	supported bool // the host's record shows that its daemon knows named networks
	level     int  // as in Host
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
	case n.Internal && h.level < protocol.NetSurveys:
		return "not ready; an internal network needs version 0.6 of 'meshkv net run'"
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
		named[d.Name] = NetworkStatus{Name: d.Name, Range: d.Range, Internal: d.Internal}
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
	return NetworkStatus{}, usererr.Advised(fmt.Errorf("%w: there is no network %.40q; 'meshkv net ls' lists them", client.ErrNotFound, name))
}

func segmentStatus(h HostStatus, network string) SegmentStatus {
	s := SegmentStatus{Name: h.Name, Agent: h.Agent, supported: h.Named.Epoch > 0 || h.Reach.Measures, level: h.Level}
	if b, ok := h.Named.find(network); ok {
		s.Subnet, s.Ready = h.subnetOf(b), b.Ready
	} else if network == NetworkName {
		s.Subnet, s.Ready = h.Subnet, true
	}
	// While the runtime does not answer, the host does not update the problem of each network.
	s.Problem = cmp.Or(h.problemOf(bindingTask(network)), h.problemOf(runtimeTask), h.problemOf(networkTask(network)))
	if s.Ready = s.Ready && s.Problem == ""; !s.Ready {
		s.Problem = cmp.Or(s.Problem, h.problemOf(firewallTask))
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
	return usererr.Advised(fmt.Errorf("%w, and no other host is: %s", ErrNotJoined, next))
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
	definitions, err = listDefinitions(ctx, ks)
	return hosts, definitions, err
}

func listDefinitions(ctx context.Context, ks client.Keyspace) ([]Definition, error) {
	var entries []client.Entry
	for e, err := range ks.List(ctx, definitionPrefix, nil) {
		if err != nil {
			return nil, fmt.Errorf("list networks: %w", err)
		}
		entries = append(entries, e)
	}
	return decodeDefinitions(slices.Values(entries)), nil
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
