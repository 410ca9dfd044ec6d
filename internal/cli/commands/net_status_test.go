package commands

import (
	"encoding/json"
	"testing"

	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/model/problem"
)

func TestNetReportJSON(t *testing.T) {
	for want, problems := range map[string][]problem.Problem{
		`[]`: nil,
		`[{"kind":"net-mtu","host":"h2","problem":"wrong MTU","remedy":"raise it"}]`: {{Code: problem.NetMTU, Nodes: []string{"h2"}, Cause: "wrong MTU", Fix: "raise it"}},
	} {
		got, err := json.Marshal(netReportJSON(containernet.Report{Self: "h1", Hosts: []containernet.HostStatus{}, Problems: problems}))
		if want = `{"self":"h1","hosts":[],"problems":` + want + `}`; err != nil || string(got) != want {
			t.Errorf("got %s (%v), want %s", got, err, want)
		}
	}
}
