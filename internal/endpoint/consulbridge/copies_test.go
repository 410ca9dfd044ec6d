package consulbridge

import (
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/consulbridge/consulclient"
)

func TestNewTokenRegistersTheCopiesAgain(t *testing.T) {
	instances := []client.ServiceInstance{{Service: client.Service{Name: "db", ID: "db"}, Status: client.CheckPassing}}
	r := copyOf(&instances[0], "old")
	s := snapshot{
		services: map[string]consulclient.Service{r.ID: r.Service},
		checks:   map[string]consulclient.Check{r.Check.CheckID: {Status: client.CheckPassing}},
	}
	for token, want := range map[string]int{"old": 0, "new": 1} {
		if p := planCopies(instances, s, token); len(p.register) != want || len(p.current) != 1-want {
			t.Errorf("with the %s token: got %+v, want %d registrations", token, p, want)
		}
	}
}
