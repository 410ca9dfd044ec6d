package consul

import (
	"crypto/sha256"
	"encoding/hex"
	"hash/crc32"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/client"
)

// This file converts the service catalog's types to Consul's JSON. Lists and maps are
// never null there. Field names are also the selectors of ?filter.

// membershipCheckID is Consul's name for the check that reports whether a node is alive.
const membershipCheckID = "serfHealth"

// An indexesJSON says when an item was created and last changed.
type indexesJSON struct{ CreateIndex, ModifyIndex uint64 }

// contentIndexes returns the indexes of an item that has no record of its own: a node, or one of
// its checks. ModifyIndex is a checksum, so it changes with the content and is the same at all agents.
func contentIndexes(content ...string) indexesJSON {
	return indexesJSON{1, 1 + uint64(crc32.ChecksumIEEE([]byte(strings.Join(content, "\x00"))))}
}

type nodeJSON struct {
	ID, Node, Address, Datacenter string
	TaggedAddresses               map[string]string
	Meta                          map[string]string
	indexesJSON                   `bexpr:"-"`
}

type addressJSON struct {
	Address string
	Port    int
}

// A proxyJSON and a connectJSON are always empty. Clients read them, or filter by them, to exclude
// the proxies of a service mesh.
type (
	proxyJSON struct {
		DestinationServiceName, DestinationServiceID string   `json:",omitempty"`
		MeshGateway, Expose                          struct{} `bexpr:"-"`
	}
	connectJSON struct {
		Native bool `json:",omitempty"`
	}
)

type serviceJSON struct {
	ID, Service       string
	Tags              []string
	Address           string
	Port              int
	Meta              map[string]string
	Weights           weightsJSON
	EnableTagOverride bool
	TaggedAddresses   map[string]addressJSON `json:",omitempty"`
	Ports             []portJSON             `json:",omitempty" bexpr:"-"`

	Kind    string      `json:"-"`
	Proxy   proxyJSON   `json:"-"`
	Connect connectJSON `json:"-"`

	// The agent routes omit these fields, as Consul's do.
	CatalogProxy             *proxyJSON   `json:"Proxy,omitempty" bexpr:"-"`
	CatalogConnect           *connectJSON `json:"Connect,omitempty" bexpr:"-"`
	CreateIndex, ModifyIndex uint64       `json:",omitempty" bexpr:"-"`
}

type portJSON struct {
	Name    string
	Port    int
	Default bool
}

type weightsJSON struct{ Passing, Warning int }

type checkJSON struct {
	Node, CheckID, Name    string
	Status                 client.CheckStatus
	Notes, Output          string
	ServiceID, ServiceName string
	ServiceTags            []string
	Type                   client.CheckType
	Definition             struct{} `bexpr:"-"` // empty, as for every check that a Consul agent runs
	indexesJSON            `bexpr:"-"`
}

// A healthJSON is an instance in the result of health/service.
type healthJSON struct {
	Node    nodeJSON
	Service serviceJSON
	Checks  []checkJSON
}

// An instanceJSON is an instance in the result of catalog/service.
type instanceJSON struct {
	ID, Node, Address, Datacenter string
	TaggedAddresses               map[string]string
	NodeMeta                      map[string]string

	ServiceID, ServiceName   string
	ServiceTags              []string
	ServiceAddress           string
	ServicePort              int
	ServiceMeta              map[string]string
	ServiceWeights           weightsJSON
	ServiceEnableTagOverride bool
	ServiceTaggedAddresses   map[string]addressJSON `json:",omitempty"`
	ServicePorts             []portJSON             `json:",omitempty" bexpr:"-"`

	ServiceKind    string
	ServiceProxy   proxyJSON
	ServiceConnect connectJSON
	indexesJSON    `bexpr:"-"`
}

// nodeID derives a UUID from a node's name.
func nodeID(name string) string {
	h := sha256.Sum256([]byte(name))
	digits := hex.EncodeToString(h[:16])
	return digits[:8] + "-" + digits[8:12] + "-" + digits[12:16] + "-" + digits[16:20] + "-" + digits[20:]
}

// noMeta encodes as an empty object. It is shared, and must not be modified.
var noMeta = map[string]string{}

// nodeMeta returns the metadata of a node, in which the key "zone" defaults to its zone.
func nodeMeta(zone string, own map[string]string) map[string]string {
	switch {
	case zone != "":
		meta := map[string]string{"zone": zone}
		maps.Copy(meta, own)
		return meta
	case own != nil:
		return own
	}
	return noMeta
}

// familyTags returns the tags under which Consul repeats an IP address, or nil for a host name.
func familyTags(host string) []string {
	switch ip, _ := netip.ParseAddr(host); {
	case ip.Is4():
		return []string{"lan_ipv4", "wan_ipv4"}
	case ip.Is6():
		return []string{"lan_ipv6", "wan_ipv6"}
	}
	return nil
}

// taggedAddresses returns the tagged addresses of a service with Consul's defaults, or nil.
func taggedAddresses(s *client.Service) map[string]addressJSON {
	if s.Address == "" && len(s.TaggedAddresses) == 0 {
		return nil
	}
	tagged := make(map[string]addressJSON)
	for _, tag := range familyTags(s.Address) {
		tagged[tag] = addressJSON{s.Address, s.Port}
	}
	for tag, a := range s.TaggedAddresses {
		tagged[tag] = addressJSON(a)
	}
	return tagged
}

func (r *request) nodeJSON(n *client.ServiceNode) nodeJSON {
	tagged := map[string]string{"lan": n.Address, "wan": n.Address}
	for _, tag := range familyTags(n.Address) {
		tagged[tag] = n.Address
	}
	meta := nodeMeta(n.Zone, n.Meta)
	content := []string{n.Address}
	for _, key := range slices.Sorted(maps.Keys(meta)) {
		content = append(content, key, meta[key])
	}
	return nodeJSON{
		ID: nodeID(n.Name), Node: n.Name, Address: n.Address, Datacenter: r.server.opts.Datacenter,
		TaggedAddresses: tagged, Meta: meta, indexesJSON: contentIndexes(content...),
	}
}

func (r *request) healthJSON(in *client.ServiceInstance) healthJSON {
	return healthJSON{r.nodeJSON(&in.Node), catalogServiceOf(in), checksOfInstance(in)}
}

// checksOfInstance returns the checks of an instance's node, and then its own.
func checksOfInstance(in *client.ServiceInstance) []checkJSON {
	return appendServiceChecks(appendNodeChecks(make([]checkJSON, 0, len(in.Node.Checks)+len(in.Checks)), &in.Node), in)
}

func (r *request) instanceJSON(in *client.ServiceInstance) instanceJSON {
	n, s := r.nodeJSON(&in.Node), serviceJSONOf(&in.Service)
	return instanceJSON{
		ID: n.ID, Node: n.Node, Address: n.Address, Datacenter: n.Datacenter, TaggedAddresses: n.TaggedAddresses, NodeMeta: n.Meta,
		ServiceID: s.ID, ServiceName: s.Service, ServiceTags: s.Tags, ServiceAddress: s.Address, ServicePort: s.Port,
		ServiceMeta: s.Meta, ServiceWeights: s.Weights, ServiceEnableTagOverride: s.EnableTagOverride, ServiceTaggedAddresses: s.TaggedAddresses,
		ServicePorts: s.Ports, indexesJSON: indexesJSON{in.CreateIndex, in.ModifyIndex},
	}
}

func serviceJSONOf(s *client.Service) serviceJSON {
	meta := s.Meta
	if meta == nil {
		meta = noMeta
	}
	address := s.Address
	if s.BracketAddress && strings.Contains(address, ":") {
		address = "[" + address + "]"
	}
	return serviceJSON{
		Ports: convertAll(s.Ports, func(p *client.ServicePort) portJSON { return portJSON(*p) }),
		ID:    s.ID, Service: s.Name, Tags: orEmpty(s.Tags), Address: address, Port: s.Port, Meta: meta,
		Weights: weightsJSON(s.Weights), EnableTagOverride: s.EnableTagOverride, TaggedAddresses: taggedAddresses(s),
	}
}

func catalogServiceOf(in *client.ServiceInstance) serviceJSON {
	s := serviceJSONOf(&in.Service)
	s.CatalogProxy, s.CatalogConnect, s.CreateIndex, s.ModifyIndex = new(proxyJSON), new(connectJSON), in.CreateIndex, in.ModifyIndex
	return s
}

func servicesOf(res client.ServiceResult) []serviceJSON {
	return convertAll(res.Instances, catalogServiceOf)
}

// servicesByID indexes the services of one node.
func servicesByID(services []serviceJSON) map[string]serviceJSON {
	byID := make(map[string]serviceJSON, len(services))
	for _, s := range services {
		byID[s.ID] = s
	}
	return byID
}

func checkJSONOf(node string, c *client.CheckResult) checkJSON {
	out := checkJSON{Node: node, CheckID: c.ID, Name: c.Name, Status: c.Status, Notes: c.Notes, Output: c.Output, ServiceTags: []string{}, Type: c.Type}
	if c.Type == client.CheckTypeMembership {
		out.CheckID, out.Name, out.Type = membershipCheckID, "Serf Health Status", ""
	}
	return out
}

func appendNodeChecks(out []checkJSON, n *client.ServiceNode) []checkJSON {
	for i := range n.Checks {
		c := checkJSONOf(n.Name, &n.Checks[i])
		c.indexesJSON = contentIndexes(c.Name, string(c.Status), c.Notes, c.Output)
		out = append(out, c)
	}
	return out
}

func appendServiceChecks(out []checkJSON, in *client.ServiceInstance) []checkJSON {
	for i := range in.Checks {
		c := checkJSONOf(in.Node.Name, &in.Checks[i])
		c.ServiceID, c.ServiceName, c.ServiceTags = in.Service.ID, in.Service.Name, orEmpty(in.Service.Tags)
		c.indexesJSON = indexesJSON{in.CreateIndex, in.HealthIndex}
		out = append(out, c)
	}
	return out
}

// allChecks returns the checks of a result's nodes and instances. The checks of one node are
// adjacent, and the nodes keep their order.
func allChecks(res client.ServiceResult) []checkJSON {
	out := []checkJSON{}
	byNode := make(map[string][]*client.ServiceInstance, len(res.Nodes))
	for i := range res.Instances {
		if in := &res.Instances[i]; len(res.Nodes) == 0 { // the result of a query for one service
			out = appendServiceChecks(out, in)
		} else {
			byNode[in.Node.Name] = append(byNode[in.Node.Name], in)
		}
	}
	for i := range res.Nodes {
		out = appendNodeChecks(out, &res.Nodes[i])
		for _, in := range byNode[res.Nodes[i].Name] {
			out = appendServiceChecks(out, in)
		}
	}
	return out
}

func orEmpty[T any](list []T) []T {
	if list == nil {
		return []T{}
	}
	return list
}

// convertAll applies convert to each item.
func convertAll[From, To any](items []From, convert func(*From) To) []To {
	out := make([]To, len(items))
	for i := range items {
		out[i] = convert(&items[i])
	}
	return out
}
