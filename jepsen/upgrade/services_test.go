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
// any member is older than the release that introduced their fields, and accepts them afterwards.
func (c *cluster) checkServices(n *lab.Node, from release) {
	c.t.Helper()
	at, err := n.Client(c.ctx)
	must(c.t, err)
	mixed := slices.ContainsFunc(c.Nodes, func(other *lab.Node) bool { return other.Binary != n.Binary })
	for _, tc := range []struct {
		since   release
		service client.Service
	}{
		{v030, client.Service{Name: "web"}},
		{v040, client.Service{Name: "tagged", TaggedAddresses: map[string]client.ServiceAddress{"wan": {Address: "192.0.2.7"}}}},
		{v050, client.Service{Name: "ports", Ports: []client.ServicePort{{Name: "http", Port: 80, Default: true}}}},
	} {
		err := at.Services().Register(c.ctx, tc.service, nil)
		rejected := errors.Is(err, client.ErrBadRequest) && strings.Contains(err.Error(), "on every member")
		if tooOld := mixed && from.name < tc.since.name; tooOld != rejected || !rejected && err != nil {
			c.t.Errorf("%s: register service %s: got %v; a member is too old: %v", n.Name, tc.service.Name, err, tooOld)
		}
	}
}
