package consulcompare

import (
	"fmt"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/consulbridge"
	"github.com/meshkv/meshkv/internal/endpoint/consulbridge/consulclient"
	"github.com/meshkv/meshkv/internal/services"
)

func TestServices(t *testing.T) {
	nodes := []client.ServiceNode{
		{Name: "a", Address: "10.0.0.1", Checks: []client.CheckResult{{ID: consulbridge.NodeCheck, Notes: "old-a"}}},
		{Name: "b", Address: "10.0.0.2"},
	}
	entry := func(node string, edit func(*Entry)) Entry {
		e := Entry{Service: consulclient.Service{ID: "web", Service: "Web", Port: 80}, Checks: []consulclient.Check{{CheckID: "serfHealth"}}}
		e.Node.Node, e.Node.Address = node, "10.0.0.1"
		if edit != nil {
			edit(&e)
		}
		return e
	}
	web := func(node int) client.ServiceInstance {
		return client.ServiceInstance{Service: client.Service{Name: "web", ID: "web", Address: "10.0.0.1", Port: 80}, Node: nodes[node], Status: client.CheckPassing}
	}
	asCopy := func(e *Entry) {
		e.Service.ID, e.Service.Meta = consulbridge.CopyID("web"), map[string]string{consulbridge.CopyMark: "1"}
	}
	external := func(e *Entry) { e.Checks = nil }
	type entries = []Entry
	type instances = []client.ServiceInstance
	for name, c := range map[string]struct {
		consul entries
		meshkv instances
		want   string
	}{
		"equal":             {entries{entry("old-a", nil)}, instances{web(0)}, ""},
		"copy":              {entries{entry("old-a", asCopy)}, instances{web(0)}, ""},
		"copy and twin":     {entries{entry("old-a", nil), entry("old-a", asCopy)}, instances{web(0)}, "twice in Consul"},
		"health":            {entries{entry("old-a", func(e *Entry) { e.Checks[0].Status = client.CheckCritical })}, instances{web(0)}, "health: critical in Consul, passing in meshkv"},
		"tags":              {entries{entry("old-a", func(e *Entry) { e.Service.Tags = []string{"v2"} })}, instances{web(0)}, "tags: [v2] in Consul"},
		"checks":            {entries{entry("old-a", func(e *Entry) { e.Checks[0].ServiceID = "web" })}, instances{web(0)}, "only 0 in meshkv"},
		"no meshkv":         {entries{entry("c", nil)}, nil, "its host has no meshkv agent"},
		"no bridge":         {entries{entry("b", nil)}, nil, "the meshkv agent on its host has no working"},
		"no export":         {nil, instances{web(0)}, "--consul-bridge-export"},
		"external":          {entries{entry("rds", external)}, nil, "external service"},
		"drained external":  {entries{entry("rds", func(e *Entry) { e.Checks = []consulclient.Check{{Status: client.CheckCritical}} })}, instances{web(0)}, "health: critical"},
		"exported external": {entries{entry("rds", external), entry("old-a", asCopy)}, instances{web(0)}, consulbridge.ExportOption},
		"moved external":    {entries{entry("rds", external)}, instances{web(0), web(1)}, ""},
	} {
		got := Services(Catalog{Entries: c.consul}, client.ServiceResult{Nodes: nodes, Instances: c.meshkv})
		if len(got.Differences) != min(len(c.want), 1) || !strings.Contains(fmt.Sprint(got.Differences), c.want) {
			t.Errorf("%s: got %v, want %q", name, got.Differences, c.want)
		}
	}
}

func TestNotesOnWhatAMoveWouldChange(t *testing.T) {
	e := Entry{Service: consulclient.Service{ID: "db", Service: "db"}, Checks: []consulclient.Check{{CheckID: "serfHealth"}}}
	e.Node.Node, e.Node.Address, e.Node.Meta = "a", "10.0.0.5", map[string]string{"rack": "r1", "os": "linux", "consul-version": "1.20"}
	n := client.ServiceNode{Name: "a", Address: "10.0.0.1", Meta: map[string]string{"os": "linux"}, Checks: []client.CheckResult{{ID: consulbridge.NodeCheck, Notes: "a"}}}
	in := client.ServiceInstance{Service: client.Service{Name: "db", ID: "db", Address: "10.0.0.5", EnableTagOverride: true}, Node: n, Status: client.CheckPassing}
	in.Checks = []client.CheckResult{{ID: services.BridgeCheck + "db"}}
	got := Services(Catalog{Entries: []Entry{e}, TLSForChecks: true}, client.ServiceResult{Nodes: []client.ServiceNode{n}, Instances: []client.ServiceInstance{in}})
	for _, want := range []string{"enable_agent_tls_for_checks", "10.0.0.5 in Consul, but 10.0.0.1", "the metadata rack;", "syncs, for db on a"} {
		if len(got.Differences) > 0 || !strings.Contains(fmt.Sprint(got.Notes), want) {
			t.Errorf("got %+v, want only a note with %q", got, want)
		}
	}
}

func TestTwoBridgesAtOneConsulAgent(t *testing.T) {
	e := Entry{Service: consulclient.Service{ID: "web", Service: "web", Address: "10.0.0.1"}, Checks: []consulclient.Check{{CheckID: "serfHealth"}}}
	e.Node.Node = "a"
	var meshkv client.ServiceResult
	for _, name := range []string{"a", "b"} {
		n := client.ServiceNode{Name: name, Checks: []client.CheckResult{{ID: consulbridge.NodeCheck, Notes: "a"}}}
		in := client.ServiceInstance{Service: client.Service{Name: "web", ID: "web", Address: "10.0.0.1"}, Node: n, Status: client.CheckPassing}
		in.Checks = []client.CheckResult{{ID: services.BridgeCheck + "web"}}
		meshkv.Nodes, meshkv.Instances = append(meshkv.Nodes, n), append(meshkv.Instances, in)
	}
	got := Services(Catalog{Entries: []Entry{e}}, meshkv).Differences
	if len(got) != 1 || !strings.Contains(got[0].Reason, "a, b follow the same Consul agent") {
		t.Errorf("got %v", got)
	}
}
