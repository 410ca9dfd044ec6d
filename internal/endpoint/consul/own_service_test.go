package consul

import (
	"context"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// An offerRecorder is a Registrar that only records the offered service.
type offerRecorder struct {
	Registrar
	offered client.Service
}

func (r *offerRecorder) OfferService(_ context.Context, s client.Service, _ func(*client.Service) bool) error {
	r.offered = s
	return nil
}

func TestOwnServiceWithSeveralAddresses(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Start(node.Config{Name: "a"})
		for port, addrs := range map[int][]string{
			8501: {"172.17.0.1:8500", m.Host.Addr(8501)},
			8502: {"127.0.0.1:8500", "[::]:8502"},
			8503: {"10.0.0.1:8503", "172.17.0.1:8500"},
		} {
			r := &offerRecorder{Registrar: m.Node}
			if err := OfferOwnService(t.Context(), r, addrs...); err != nil || r.offered.Port != port {
				t.Errorf("%v: got port %d, %v; want %d", addrs, r.offered.Port, err, port)
			}
		}
	})
}
