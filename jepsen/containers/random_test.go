//go:build linux && integration

package containers

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/containernet/vxlan"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// TestRandomSteps is the counterpart, with real kernels, of the test of that name in
// internal/containernet.
func TestRandomSteps(t *testing.T) {
	tier.RequireLong(t)
	t.Parallel()
	need(t)
	random, s := rand.New(rand.NewPCG(tier.Seed(t), 0)), newSite(t)
	for i := range 10 {
		s.add(fmt.Sprint("h", i), containernet.CNI)
	}
	s.hosts[0].initNetwork()
	running := func(p *proc) bool { return p != nil && !wait.Closed(p.done) }
	start := func(h *host) {
		if !running(h.agent) {
			h.startAgent()
		}
		if !running(h.daemon) {
			h.startDaemon()
		}
	}
	counts := map[string]int{}
	for range 200 {
		h := s.hosts[random.IntN(len(s.hosts))]
		step := []string{"join", "join", "join", "leave", "leave", "kill", "reboot", "partition", "heal", "heal"}[random.IntN(10)]
		switch step {
		case "join":
			start(h)
		case "leave":
			if _, err := h.try("meshkv", "net", "leave", "--timeout", "4s"); err != nil {
				step = "refused leave"
			}
		case "kill":
			if p := []*proc{h.agent, h.daemon}[random.IntN(2)]; p != nil {
				p.stop(syscall.SIGKILL)
			}
		case "reboot":
			h.powerOff()
			h.boot()
			start(h)
		case "partition":
			var names []string
			for _, i := range random.Perm(len(s.hosts)) {
				names = append(names, s.hosts[i].name)
			}
			cut := 1 + random.IntN(len(names)-1)
			must(t, s.sw.Partition(names[:cut], names[cut:]))
		case "heal":
			must(t, s.sw.Heal())
		}
		counts[step]++
		time.Sleep(time.Duration(random.IntN(2000)) * time.Millisecond)
		expectDistinctSubnets(t, s.hosts)
	}
	t.Log(counts)

	must(t, s.sw.Heal())
	for _, h := range s.hosts {
		await(t, func() error {
			if start(h); h.fails(4, "has not finished", "timeout", "1", "meshkv", "net", "run", "--runtime", "cni") == nil {
				_, err := h.try("meshkv", "net", "leave")
				return fmt.Errorf("repeated an interrupted leave: %v", err)
			}
			_, err := h.state()
			return err
		})
		start(h)
	}
	awaitHealthy(t, s.hosts...)
	expectDistinctSubnets(t, s.hosts)
	for _, h := range s.hosts {
		await(t, h.kernelMatchesStore)
	}
}

func expectDistinctSubnets(t *testing.T, hosts []*host) {
	t.Helper()
	owners := map[netip.Prefix]string{}
	for _, h := range hosts {
		if r, err := h.state(); err == nil {
			if other, taken := owners[r.Subnet]; taken {
				t.Fatalf("%s and %s both have %v", h.name, other, r.Subnet)
			}
			owners[r.Subnet] = h.name
		}
	}
}

// kernelMatchesStore compares the host's tunnel with the records at its agent.
func (h *host) kernelMatchesStore() error {
	out, err := h.try("meshkv", "net", "status", "-o", "json")
	if err != nil {
		return err
	}
	var report struct{ Hosts []containernet.Host }
	must(h.t, json.Unmarshal([]byte(out), &report))
	self := report.Hosts[slices.IndexFunc(report.Hosts, func(r containernet.Host) bool { return r.Name == h.name })]
	have, err := h.tables()
	if diff := vxlan.Diff(containernet.Desired(self, report.Hosts), have); err == nil && diff.Len() > 0 {
		err = fmt.Errorf("the kernel of %s needs the changes %+v", h.name, diff)
	}
	return err
}

func (h *host) tables() (vxlan.Tables, error) {
	nl, err := h.ns.Handle()
	must(h.t, err)
	defer nl.Close()
	d, err := vxlan.OpenDevice(nl, containernet.TunnelName)
	if err != nil {
		return vxlan.Tables{}, err
	}
	return d.Tables()
}
