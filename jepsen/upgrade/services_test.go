//go:build linux && integration

package upgrade

import (
	"errors"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/jepsen/lab"
)

// checkServices checks that an upgraded node rejects registrations with a clear error while
// any member is older than 0.3.0, and accepts them afterwards.
func (c *cluster) checkServices(n *lab.Node, from release) {
	c.t.Helper()
	at, err := n.Client(c.ctx)
	must(c.t, err)
	err = at.Services().Register(c.ctx, client.Service{Name: "web"}, nil)
	older := from == v010 || from == v020
	mixed := older && slices.ContainsFunc(c.Nodes, func(other *lab.Node) bool { return other.Binary != n.Binary })
	rejected := errors.Is(err, client.ErrBadRequest) && strings.Contains(err.Error(), "on every member")
	if mixed && !rejected || !mixed && err != nil {
		c.t.Errorf("%s: register a service: got %v; older members: %v", n.Name, err, mixed)
	}
}
