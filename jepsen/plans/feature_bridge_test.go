//go:build linux

package plans

import (
	"context"
	"fmt"
	"slices"

	"github.com/meshkv/meshkv/internal/testutil/fakeconsul"
)

const (
	bridgeFeature   = "bridge"
	bridgedService  = "shop" // has two instances at each Consul agent, of which one is drained
	exportedService = "cart" // has one instance at each meshkv agent
)

// bridgedPorts returns the ports of a host's bridged instances, which are also their IDs.
func bridgedPorts(n *managedNode) []int { return []int{12000 + n.number, 13000 + n.number} }

// startConsul starts the Consul agent of a node's host. Like the host's services, it listens on the workstation.
func (r *faultRun) startConsul(n *managedNode) *fakeconsul.Agent {
	workstation := r.workstation.Machine.Host
	l, err := workstation.ListenTCP(workstation.Addr(uint16(14000 + n.number)))
	if err != nil {
		r.t.Fatal(err)
	}
	consul := fakeconsul.Serve(l, n.name, "10.9.9.9")
	for i, port := range bridgedPorts(n) {
		consul.Register(bridgedService, fmt.Sprint(port), port)
		consul.SetMaintenance(fmt.Sprint(port), i == 0)
	}
	return consul
}

// bridge keeps draining one of the two instances at each host's Consul agent, and reloads that agent.
// DNS must follow, and each agent must have the copy of its host's other service.
func (r *faultRun) bridge() *feature {
	return &feature{
		name: bridgeFeature,
		act: func(_ context.Context, h *host) {
			for _, port := range bridgedPorts(h.node) {
				h.consul.SetMaintenance(fmt.Sprint(port), h.consul.Status(fmt.Sprint(port)) == "passing")
			}
			h.consul.Reload()
		},
		judge: func(ctx context.Context, at *host, connected []*managedNode) error {
			ports, err := r.lookUp(ctx, at.node, bridgedService)
			if err != nil {
				return err
			}
			for n, h := range r.hosts {
				for _, port := range bridgedPorts(n) {
					healthy := h.consul.Status(fmt.Sprint(port)) == "passing"
					if i := slices.Index(ports, uint16(port)); healthy && i >= 0 {
						ports = slices.Delete(ports, i, i+1)
					} else if healthy && slices.Contains(connected, n) {
						return fmt.Errorf("DNS lacks the healthy instance of the Consul agent on %s", n)
					}
				}
			}
			if len(ports) > 0 {
				return fmt.Errorf("DNS returns drained instances, with the ports %v", ports)
			}
			want := map[bool]string{true: "passing", false: "critical"}[at.site.isRunning()]
			if got := at.consul.Status("meshkv:" + exportedService); got != want {
				return fmt.Errorf("the copy at Consul is %q, want %s", got, want)
			}
			if ids := at.consul.IDs(bridgedService); len(ids) != 2 {
				return fmt.Errorf("the Consul agent has the instances %v", ids)
			}
			return nil
		},
	}
}
