package doctor

import (
	"fmt"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/internal/model/role"
)

func TestNoteAboutVoters(t *testing.T) {
	for _, c := range []struct {
		servers, voters, wanted int
		want                    string
	}{
		{3, 3, 3, ""},
		{3, 1, 1, ""},
		{1, 1, 3, ""},
		{3, 3, 0, ""},
		{2, 1, 3, "only 1 of 3 voters hold keyspace locks, so the loss of 1 server would"},
		{3, 2, 3, "only 2 of 3 voters hold keyspace locks, so the loss of 1 server would"},
		{3, 2, 0, "only 2 of 3 voters"},
		{3, 3, 5, "only 3 of 5 voters hold keyspace locks, so the loss of 2 servers would"},
		{4, 4, 5, "only 4 of 5 voters hold keyspace locks, so the loss of 2 servers would"},
	} {
		e := healthy(3)
		g := client.GroupHealth{Keyspaces: []string{"locks"}, WantedVoters: c.wanted}
		for range c.voters {
			g.Replicas = append(g.Replicas, client.ReplicaHealth{Voter: true})
		}
		e.servers, e.Cluster.Health = c.servers, &client.Health{Groups: []client.GroupHealth{g}}
		if got := Notes(e, nil); (len(got) == 0) != (c.want == "") || !strings.Contains(fmt.Sprint(got), c.want) {
			t.Errorf("%+v: got %v", c, got)
		}
		if got := Notes(e, []problem.Problem{{Code: problem.FewServers}}); len(got) > 0 {
			t.Errorf("%+v: the note %v repeats a finding", c, got)
		}
	}
}

func TestNoteAboutSettings(t *testing.T) {
	type settings = map[string]any
	for _, c := range []struct {
		a, b    settings
		servers bool
		want    string
	}{
		{settings{"datacenter": "dc1"}, settings{"datacenter": "eu"}, false, "datacenter: dc1 (n1), eu (n2)"},
		{settings{"datacenter": "eu"}, nil, false, ""},
		{settings{"failure-timeout": "0s"}, settings{"failure-timeout": "10s"}, false, "failure-timeout: 10s (n2), 3.6s (n1)"},
		{settings{"strong-history": ""}, settings{"strong-history": "60m"}, true, ""},
		{settings{"strong-history": ""}, settings{"strong-history": "forever"}, true, "strong-history: 1h0m0s (n1), forever (n2)"},
		{settings{"strong-history": ""}, settings{"strong-history": "forever"}, false, ""},
		{settings{"redis": ":6379", "redis-strong": "0"}, settings{"redis": ":6379", "redis-strong": ""}, false, "redis-strong: 0 (n1), none (n2)"},
		{settings{"redis": ":6379", "redis-strong": "0"}, settings{"redis": "", "redis-strong": ""}, false, ""},
	} {
		e := healthy(2)
		for i, s := range []settings{c.a, c.b} {
			e.Nodes[i].settings = s
			if c.servers {
				e.Nodes[i].Roles = []string{role.Server}
			}
		}
		if got := Notes(e, nil); (len(got) == 0) != (c.want == "") || !strings.Contains(fmt.Sprint(got), c.want) {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}
