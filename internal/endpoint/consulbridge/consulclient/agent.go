package consulclient

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/client"
)

// A Service is an instance as an agent or the catalog lists it.
type Service struct {
	Kind              string `json:",omitempty"` // empty unless it belongs to the service mesh
	ID                string
	Service           string `json:",omitempty"` // the name
	Tags              []string
	Address           string
	Port              int
	Meta              map[string]string
	Weights           client.ServiceWeights
	EnableTagOverride bool
	TaggedAddresses   map[string]client.ServiceAddress `json:",omitempty"`
	Ports             []client.ServicePort             `json:",omitempty"`
}

// A Check is the state of a health check. ServiceID is empty for a check of the node.
type Check struct {
	CheckID, Name, ServiceID string
	Type                     client.CheckType
	Status                   client.CheckStatus
	Notes, Output            string
}

// IsMaintenance reports whether c stands for the maintenance of a service or a node.
func (c Check) IsMaintenance() bool {
	return c.CheckID == "_node_maintenance" || strings.HasPrefix(c.CheckID, "_service_maintenance:")
}

// A Registration adds a service with one TTL check to an agent.
type Registration struct {
	Service
	Name  string
	Check TTLCheck
}

// A TTLCheck is the check of a [Registration].
type TTLCheck struct {
	CheckID, Name                       string
	Status                              client.CheckStatus
	TTL, DeregisterCriticalServiceAfter string
}

// An Agent describes the agent that answers.
type Agent struct {
	Config struct{ NodeName, Datacenter, Revision string }
	Member struct{ Addr string }
	// DebugConfig is not a stable interface of Consul, so its fields may be missing.
	DebugConfig struct {
		DNSDomain      string
		DNSOnlyPassing *bool

		EnableAgentTLSForChecks bool
	}
}

// ErrNotConsul means that meshkv's own endpoint has answered in place of a Consul agent.
var ErrNotConsul = errors.New("this address is the Consul endpoint of a meshkv agent")

// unusedName names a service and a key that do not exist. Only a rule for a whole prefix covers it.
const unusedName = "meshkv-permission-probe"

// Verify describes the agent, and fails unless the token may read all services and the agent's node.
//
// Consul answers a listing with status 200 and only what the token may read. That is nothing if an agent
// cannot resolve the token while its servers are down. Verify uses routes that show a denial instead.
func (c *Client) Verify(ctx context.Context) (a Agent, err error) {
	if err := c.Get(ctx, "agent/self", "", &a); err != nil {
		return a, err
	}
	if strings.HasPrefix(a.Config.Revision, "meshkv") {
		return a, ErrNotConsul
	}
	if err := c.probe(ctx, "agent/health/service/name/"+unusedName); err != nil {
		return a, err
	}
	members, err := c.Members(ctx)
	if err == nil && !slices.Contains(members, Member{a.Config.NodeName}) {
		err = fmt.Errorf("%w: the token may not read the node %q, and so not its checks", ErrDenied, a.Config.NodeName)
	}
	return a, err
}

const membersPath = "agent/members"

// A Member is a node that has a Consul agent.
type Member struct{ Name string }

// Members returns the members that the token may read. The agent answers even while it waits for its servers.
func (c *Client) Members(ctx context.Context) (members []Member, err error) {
	err = c.Get(ctx, membersPath, "", &members)
	return members, err
}

// probe reads a path that does not exist, and returns any other error.
func (c *Client) probe(ctx context.Context, path string) error {
	if _, err := c.Do(ctx, http.MethodGet, path, "", nil); !errors.Is(err, errNotFound) {
		return err
	}
	return nil
}
