package consul

import (
	"crypto/sha256"
	"encoding/hex"

	"github.com/meshkv/meshkv/client"
)

// This file converts the service catalog's types to Consul's JSON. Lists and maps are
// never null there.

// membershipCheckID is Consul's name for the check that reports whether a node is alive.
const membershipCheckID = "serfHealth"

type nodeJSON struct {
	ID, Node, Address, Datacenter string
	TaggedAddresses               addressesJSON
	Meta                          map[string]string
}

type addressesJSON struct {
	LAN string `json:"lan"`
	WAN string `json:"wan"`
}

type serviceJSON struct {
	ID, Service       string
	Tags              []string
	Address           string
	Port              int
	Meta              map[string]string
	Weights           weightsJSON
	EnableTagOverride bool
}

type weightsJSON struct{ Passing, Warning int }

type checkJSON struct {
	Node, CheckID, Name    string
	Status                 client.CheckStatus
	Notes, Output          string
	ServiceID, ServiceName string
	ServiceTags            []string
	Type                   client.CheckType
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
	TaggedAddresses               addressesJSON
	NodeMeta                      map[string]string

	ServiceID, ServiceName   string
	ServiceTags              []string
	ServiceAddress           string
	ServicePort              int
	ServiceMeta              map[string]string
	ServiceWeights           weightsJSON
	ServiceEnableTagOverride bool
}

// nodeID derives a UUID from a node's name.
func nodeID(name string) string {
	h := sha256.Sum256([]byte(name))
	digits := hex.EncodeToString(h[:16])
	return digits[:8] + "-" + digits[8:12] + "-" + digits[12:16] + "-" + digits[16:20] + "-" + digits[20:]
}

// noMeta encodes as an empty object. It is shared, and must not be modified.
var noMeta = map[string]string{}

// nodeMeta returns the metadata of a node in the given zone.
func nodeMeta(zone string) map[string]string {
	if zone == "" {
		return noMeta
	}
	return map[string]string{"zone": zone}
}

func (r *request) nodeJSON(n *client.ServiceNode) nodeJSON {
	return nodeJSON{
		ID: nodeID(n.Name), Node: n.Name, Address: n.Address, Datacenter: r.server.opts.Datacenter,
		TaggedAddresses: addressesJSON{n.Address, n.Address}, Meta: nodeMeta(n.Zone),
	}
}

func (r *request) healthJSON(in *client.ServiceInstance) healthJSON {
	checks := appendNodeChecks(make([]checkJSON, 0, len(in.Node.Checks)+len(in.Checks)), &in.Node)
	return healthJSON{r.nodeJSON(&in.Node), serviceJSONOf(&in.Service), appendServiceChecks(checks, in)}
}

func (r *request) instanceJSON(in *client.ServiceInstance) instanceJSON {
	n, s := r.nodeJSON(&in.Node), serviceJSONOf(&in.Service)
	return instanceJSON{
		ID: n.ID, Node: n.Node, Address: n.Address, Datacenter: n.Datacenter, TaggedAddresses: n.TaggedAddresses, NodeMeta: n.Meta,
		ServiceID: s.ID, ServiceName: s.Service, ServiceTags: s.Tags, ServiceAddress: s.Address, ServicePort: s.Port,
		ServiceMeta: s.Meta, ServiceWeights: s.Weights, ServiceEnableTagOverride: s.EnableTagOverride,
	}
}

func serviceJSONOf(s *client.Service) serviceJSON {
	meta := s.Meta
	if meta == nil {
		meta = noMeta
	}
	return serviceJSON{
		ID: s.ID, Service: s.Name, Tags: orEmpty(s.Tags), Address: s.Address, Port: s.Port, Meta: meta,
		Weights: weightsJSON(s.Weights), EnableTagOverride: s.EnableTagOverride,
	}
}

// servicesByID converts the instances of one node.
func servicesByID(instances []client.ServiceInstance) map[string]serviceJSON {
	byID := make(map[string]serviceJSON, len(instances))
	for i := range instances {
		byID[instances[i].Service.ID] = serviceJSONOf(&instances[i].Service)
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
		out = append(out, checkJSONOf(n.Name, &n.Checks[i]))
	}
	return out
}

func appendServiceChecks(out []checkJSON, in *client.ServiceInstance) []checkJSON {
	for i := range in.Checks {
		c := checkJSONOf(in.Node.Name, &in.Checks[i])
		c.ServiceID, c.ServiceName, c.ServiceTags = in.Service.ID, in.Service.Name, orEmpty(in.Service.Tags)
		out = append(out, c)
	}
	return out
}

// allChecks returns the checks of a result's nodes, and then those of its instances.
func allChecks(res client.ServiceResult) []checkJSON {
	out := []checkJSON{}
	for i := range res.Nodes {
		out = appendNodeChecks(out, &res.Nodes[i])
	}
	for i := range res.Instances {
		out = appendServiceChecks(out, &res.Instances[i])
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
