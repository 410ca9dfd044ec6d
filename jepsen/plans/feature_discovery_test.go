//go:build linux

package plans

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/miekg/dns"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/operator"
)

const discoveryFeature = "dns"

// discovery runs two instances of the service "web" on every host, and keeps replacing one by the
// other. DNS must return no dead instance, and every live one whose agent it can hear from.
func (r *faultRun) discovery() *feature {
	return &feature{
		name: discoveryFeature,
		act: func(_ context.Context, h *host) {
			for _, web := range h.web {
				web.setRunning(!web.isRunning())
			}
		},
		judge: func(ctx context.Context, at *host, connected []*managedNode) error {
			ports, err := r.lookUp(ctx, at.node, "web")
			if err != nil {
				return err
			}
			for n, h := range r.hosts {
				for _, web := range h.web {
					switch i := slices.Index(ports, web.port); {
					case web.isRunning() && i >= 0:
						ports = slices.Delete(ports, i, i+1)
					case web.isRunning() && slices.Contains(connected, n):
						return fmt.Errorf("DNS lacks the healthy instance on %s", n)
					}
				}
			}
			if len(ports) > 0 {
				return fmt.Errorf("DNS returns dead instances, with the ports %v", ports)
			}
			return nil
		},
	}
}

// lookUp returns the ports of a service's instances, according to a node's DNS.
func (r *faultRun) lookUp(ctx context.Context, n *managedNode, name string) (ports []uint16, err error) {
	conn, err := r.dialPort(ctx, n, dnsPort)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	reply, _, err := new(dns.Client).ExchangeWithConnContext(ctx, new(dns.Msg).SetQuestion(name+".service.consul.", dns.TypeSRV), &dns.Conn{Conn: conn})
	if err != nil {
		return nil, err
	}
	if reply.Rcode != dns.RcodeSuccess && reply.Rcode != dns.RcodeNameError {
		return nil, fmt.Errorf("DNS answers %s", dns.RcodeToString[reply.Rcode])
	}
	for _, record := range reply.Answer {
		ports = append(ports, record.(*dns.SRV).Port)
	}
	return ports, nil
}

// drain takes a service through its life. The DNS of its own host must follow each command, and
// that of all hosts the last one. With operator.Restart, the host is also drained and restarted on a full disk.
func (r *faultRun) drain(s operator.Step) (skipped string) {
	at := r.operatorAt(s)
	await := func(n *managedNode, instances int, after string) {
		r.retry(operator.Incomplete, featureTimeout, func(ctx context.Context) error {
			ports, err := r.lookUp(ctx, n, "db")
			if err == nil && len(ports) != instances {
				err = fmt.Errorf("after %q, DNS at %s returns %d instances, want %d", after, n, len(ports), instances)
			}
			return err
		})
	}
	for i, line := range []string{"register db --port 5432 --check-ttl 24h", "check service:db passing", "maintenance db on", "maintenance db off", "deregister db"} {
		r.succeed(at, strings.Fields("service "+line)...)
		await(at, i%2, line)
		if line == "maintenance db off" && s.Has(operator.Restart) {
			r.awaitRecovery()
			at.disk().SetFree(0)
			for j, line := range []string{"maintenance db on", "maintenance db off", "check service:db critical"} {
				r.require(r.run(at, strings.Fields("service "+line)...))
				await(at, j%2, line)
			}
			r.crash(at)
			r.start(at)
			await(at, 0, "a restart on a full disk")
			at.disk().SetFree(nodetest.DiskSize)
			r.extendFaults(0)
			r.awaitRecovery()
		}
	}
	r.verifyFeatures()
	for _, n := range r.nodes {
		await(n, 0, "deregister db")
	}
	return ""
}
