package peers

import (
	"testing"

	"github.com/meshkv/meshkv/client"
)

func TestDescribe(t *testing.T) {
	for _, c := range []struct{ addr, problem, want string }{
		{"10.0.0.1:7950", "10.0.0.1:7950: nothing listens there", "seed 10.0.0.1:7950: nothing listens there: start its node, or correct --join"},
		{"host-1:7960", "10.0.0.1:7960: no answer", "seed host-1:7960: 10.0.0.1:7960: no answer: is that machine up, and does its firewall allow TCP and UDP port 7960?"},
		{"10.0.0.1:7950", "refused by a: another cluster", `seed 10.0.0.1:7950: refused by a: another cluster, and this node belongs to cluster "mine": correct --cluster or --join`},
		{"10.0.0.1:22", "10.0.0.1:22 is another program", "seed 10.0.0.1:22 is another program"},
	} {
		if got := describe(client.SeedStatus{Addr: c.addr, Problem: c.problem}, "mine"); got != c.want {
			t.Errorf("got %s, want %s", got, c.want)
		}
	}
}
