package peers

import (
	"errors"
	"fmt"
	"net"
	"os"
	"syscall"
	"testing"

	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/model/problem"
)

func TestSeedProblem(t *testing.T) {
	dialError := func(cause string, err error) error {
		return &problem.Error{Problem: problem.Problem{Code: problem.Seed, Cause: cause}, Err: err}
	}
	for _, c := range []struct {
		addr string
		err  error
		want string
	}{
		{"10.0.0.1:7950", dialError("10.0.0.1:7950: nothing listens there", syscall.ECONNREFUSED), "seed 10.0.0.1:7950: nothing listens there: start its node, or correct --join"},
		{"host-1:7960", dialError("10.0.0.1:7960: no answer", os.ErrDeadlineExceeded), "seed host-1:7960: 10.0.0.1:7960: no answer: is that machine up, and does its firewall allow TCP and UDP port 7960?"},
		{"host-1:7950", dialError("there is no such host", &net.DNSError{IsNotFound: true}), "seed host-1:7950: there is no such host: correct --join, or the DNS name"},
		{"10.0.0.1:7950", fmt.Errorf("refused by a: %w", mesh.ErrOtherCluster), `seed 10.0.0.1:7950: refused by a: another cluster, and this node belongs to cluster "mine": correct --cluster or --join`},
		{"10.0.0.1:22", errors.New("10.0.0.1:22 is another program"), "seed 10.0.0.1:22 is another program"},
	} {
		if got := seedProblem(c.addr, c.err, "mine"); got.String() != c.want || problem.Name(got) != "seed "+c.addr {
			t.Errorf("got %s, named %s, want %s", got, problem.Name(got), c.want)
		}
	}
}
