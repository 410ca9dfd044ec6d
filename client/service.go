package client

import (
	"cmp"
	"slices"
	"time"
)

// ServicesKeyspace is the eventual keyspace that replicates the service catalog. Clients
// cannot write to it directly. Permissions on services are granted as permissions on
// its keys; see [ServicePrefix].
const ServicesKeyspace = "_services"

// A Service is the definition of one instance of a service.
type Service struct {
	// Name has 1 to 128 printable ASCII characters other than a slash. Queries and permissions
	// ignore its case. For DNS, use only letters, digits and hyphens.
	Name string `json:"name"`
	// ID distinguishes the instance from all others at the same node. Default: Name.
	ID   string   `json:"id,omitempty"`
	Tags []string `json:"tags,omitempty"`
	// Address is an IP address or host name. Default: the address of the node.
	Address string            `json:"address,omitempty"`
	Port    int               `json:"port,omitempty"`
	Meta    map[string]string `json:"meta,omitempty"`
	// Weights are the instance's weights in DNS SRV records. Default: 1 and 1.
	Weights ServiceWeights `json:"weights,omitzero"`
	// EnableTagOverride is stored for Consul clients, and has no effect.
	EnableTagOverride bool `json:"enable_tag_override,omitempty"`
	// TaggedAddresses are further addresses of the instance, by a name such as "wan" or
	// "grpc". They are stored for Consul clients, and nodes of version 0.3 do not report them.
	TaggedAddresses map[string]ServiceAddress `json:"tagged_addresses,omitempty" msgpack:",omitempty"`
	// Ports are the named ports of the instance. They are stored for Consul clients, and nodes
	// of version 0.4 or earlier do not report them.
	Ports []ServicePort `json:"ports,omitempty" msgpack:",omitempty"`
	// BracketAddress makes the Consul endpoint return an IPv6 Address as "[ADDRESS]", because
	// it was registered in that form.
	BracketAddress bool `json:"bracket_address,omitempty" msgpack:",omitempty"`
	// Checks are run by the node at which the service is registered. Their definitions
	// may hold secrets, so they never leave that node, and queries do not return them.
	Checks []HealthCheck `json:"checks,omitempty"`
}

// A ServiceAddress is one of the tagged addresses of an instance. Address can be any text.
type ServiceAddress struct {
	Address string `json:"address"`
	Port    int    `json:"port"`
}

// A ServicePort is one of the named ports of an instance.
type ServicePort struct {
	Name string `json:"name"`
	Port int    `json:"port"`
	// Default marks the port that Service.Port defaults to. At most one port can have it.
	Default bool `json:"default,omitempty"`
}

// ServiceWeights are the relative shares of traffic that an instance asks for while its
// status is passing or warning.
type ServiceWeights struct {
	Passing int `json:"passing"`
	Warning int `json:"warning"`
}

// A HealthCheck is the definition of a check. Exactly one of TTL, HTTP, TCP and GRPC must be
// set. In JSON, its durations are strings such as "10s".
type HealthCheck struct {
	// ID distinguishes the check from all others at the same node. For a service's only
	// check, the default is "service:ID". For several, it is "service:ID:1" and so on.
	// For a check that is registered by itself, the default is Name.
	ID    string `json:"id,omitempty"`
	Name  string `json:"name,omitempty"`
	Notes string `json:"notes,omitempty"`
	// Status is the status before the first result. Default: critical.
	Status CheckStatus `json:"status,omitempty"`

	// TTL makes the check critical if [ServiceCatalog.UpdateCheck] is not called for
	// this long.
	TTL time.Duration `json:"-"`
	// HTTP is a URL that the node requests. A status of 2xx is passing, 429 is warning,
	// and everything else is critical.
	HTTP             string              `json:"http,omitempty"`
	Method           string              `json:"method,omitempty"` // default GET
	Header           map[string][]string `json:"header,omitempty"`
	Body             string              `json:"body,omitempty"`
	TLSSkipVerify    bool                `json:"tls_skip_verify,omitempty"`
	TLSServerName    string              `json:"tls_server_name,omitempty"`
	DisableRedirects bool                `json:"disable_redirects,omitempty"`
	// TCP is a host:port to which the node connects. With TCPUseTLS, a TLS handshake must
	// succeed too, to which TLSSkipVerify and TLSServerName apply.
	TCP       string `json:"tcp,omitempty"`
	TCPUseTLS bool   `json:"tcp_use_tls,omitempty" msgpack:",omitempty"`
	// GRPC is the host:port of a server with gRPC's health service, optionally followed by
	// /SERVICE. The status SERVING is passing, and everything else is critical. With
	// GRPCUseTLS, TLSSkipVerify and TLSServerName apply.
	GRPC       string `json:"grpc,omitempty" msgpack:",omitempty"`
	GRPCUseTLS bool   `json:"grpc_use_tls,omitempty" msgpack:",omitempty"`

	// Interval is the time between two probes. Default 10s; values below 1s
	// are raised to 1s.
	Interval time.Duration `json:"-"`
	// Timeout limits one probe. Default 10s.
	Timeout time.Duration `json:"-"`
	// SuccessBeforePassing and FailuresBeforeCritical are how many probes in a row must
	// agree before the status changes. Default 1.
	SuccessBeforePassing   int `json:"success_before_passing,omitempty"`
	FailuresBeforeCritical int `json:"failures_before_critical,omitempty"`
	// FailuresBeforeWarning is how many failed probes in a row turn a passing check into a
	// warning. It has no effect if it is zero, or not below FailuresBeforeCritical.
	FailuresBeforeWarning int `json:"failures_before_warning,omitempty" msgpack:",omitempty"`
	// DeregisterCriticalAfter deregisters the check's service once the check has been
	// critical for this long, but not while its latest probe has passed. Zero means never.
	DeregisterCriticalAfter time.Duration `json:"-"`
}

// A CheckStatus is the health of a check, a service instance or a node.
type CheckStatus string

// The statuses, from best to worst.
const (
	CheckPassing  CheckStatus = "passing"
	CheckWarning  CheckStatus = "warning"
	CheckCritical CheckStatus = "critical"
)

// A CheckType says where the status of a check comes from.
type CheckType string

// The types of checks.
const (
	CheckTypeTTL         CheckType = "ttl"
	CheckTypeHTTP        CheckType = "http"
	CheckTypeTCP         CheckType = "tcp"
	CheckTypeGRPC        CheckType = "grpc"
	CheckTypeScript      CheckType = "script"      // only an agent's service files can define one
	CheckTypeMaintenance CheckType = "maintenance" // exists during maintenance, and is always critical
	CheckTypeMembership  CheckType = "membership"  // whether a node is alive, according to the node that answers
)

// A CheckResult is the current state of a check.
type CheckResult struct {
	ID     string      `json:"id"`
	Name   string      `json:"name"`
	Type   CheckType   `json:"type"`
	Notes  string      `json:"notes,omitempty"`
	Status CheckStatus `json:"status"`
	// Output is the start of the check's output at its last change of status. Only
	// [ServiceCatalog.Local] returns the latest output.
	Output string `json:"output,omitempty"`
}

// A ServiceNode is a member of the cluster as the service catalog reports it.
type ServiceNode struct {
	Name    string      `json:"name"`
	Address string      `json:"address"` // the host of the node's mesh address
	Zone    string      `json:"zone,omitempty"`
	Status  CheckStatus `json:"status"` // the worst status in Checks
	// Checks starts with the membership check, followed by the checks that belong to the
	// node and not to one of its services.
	Checks []CheckResult `json:"checks"`
	// Meta is the node's metadata; see [Member.Meta]. Nodes of version 0.3 do not report it.
	Meta map[string]string `json:"meta,omitempty" msgpack:",omitempty"`
}

// A ServiceInstance is a registered service together with its health.
type ServiceInstance struct {
	Service Service       `json:"service"` // Service.Checks is nil
	Node    ServiceNode   `json:"node"`
	Status  CheckStatus   `json:"status"`         // the worst status in Checks and Node.Checks
	Checks  []CheckResult `json:"checks"`         // the service's own checks
	Held    bool          `json:"held,omitempty"` // the registration ends with its [Hold]

	// CreateIndex orders instances by their first registration. The instance's node assigns it
	// once, above every index that the node has seen. It is below 2^53 and the same at all nodes.
	// It is 1 if the instance was first registered under version 0.4 or earlier.
	CreateIndex uint64 `json:"create_index,omitempty" msgpack:",omitempty"`
	// ModifyIndex changes with Service, and HealthIndex with Service or Checks. A node of
	// version 0.4 or earlier reports none of the three, nor does [ServiceCatalog.Local] before
	// the instance is published.
	ModifyIndex uint64 `json:"modify_index,omitempty" msgpack:",omitempty"`
	HealthIndex uint64 `json:"health_index,omitempty" msgpack:",omitempty"`
}

// Host returns the address at which clients reach the instance: the service's own, or
// else that of its node.
func (i *ServiceInstance) Host() string { return cmp.Or(i.Service.Address, i.Node.Address) }

// HasTags reports whether the instance has all of the given tags.
func (i *ServiceInstance) HasTags(tags ...string) bool {
	for _, tag := range tags {
		if !slices.Contains(i.Service.Tags, tag) {
			return false
		}
	}
	return true
}

// A ServiceSummary describes all instances of one service.
type ServiceSummary struct {
	Name string   `json:"name"`
	Tags []string `json:"tags"` // the tags of all instances, sorted
	// The number of instances in each status. [ServiceCatalog.Names] leaves them zero.
	Passing  int `json:"passing"`
	Warning  int `json:"warning"`
	Critical int `json:"critical"`
}
