package consulbridge

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"

	"github.com/meshkv/meshkv/internal/endpoint/consulbridge/consulclient"
)

// A snapshot holds what a Consul agent lists, by ID. It is not modified.
type snapshot struct {
	services map[string]consulclient.Service
	checks   map[string]consulclient.Check
}

// A poller reads snapshots, and decodes only the lists that have changed.
type poller struct {
	consul                   *consulclient.Client
	last                     snapshot
	servicesText, checksText []byte
}

// poll reads the services first, so that a new service has its checks.
func (p *poller) poll(ctx context.Context) (snapshot, error) {
	if err := readList(ctx, p.consul, "agent/services", &p.servicesText, &p.last.services); err != nil {
		return snapshot{}, err
	}
	err := readList(ctx, p.consul, "agent/checks", &p.checksText, &p.last.checks)
	return p.last, err
}

// readList replaces list and its encoding, unless the response equals that encoding.
func readList[T any](ctx context.Context, c *consulclient.Client, path string, encoded *[]byte, list *map[string]T) error {
	text, err := c.Do(ctx, http.MethodGet, path, "", nil)
	if err != nil || *list != nil && bytes.Equal(text, *encoded) {
		return err
	}
	next := make(map[string]T, len(*list))
	if err := json.Unmarshal(text, &next); err != nil {
		return fmt.Errorf("GET /v1/%s: the response is not Consul's: %w", path, err)
	}
	*encoded, *list = text, next
	return nil
}

// lacksAnyOf reports whether a service or a check of earlier is missing from s.
func (s snapshot) lacksAnyOf(earlier snapshot) bool {
	for id := range earlier.services {
		if _, ok := s.services[id]; !ok {
			return true
		}
	}
	for id := range earlier.checks {
		if _, ok := s.checks[id]; !ok {
			return true
		}
	}
	return false
}

// settle returns what to publish after reading s. previous is the snapshot before s, and published the last result.
//
// An item stays until two snapshots in a row lack it. The two lists are not read atomically, and "consul reload"
// empties them for a moment. A check stays as long as its departing service, which could otherwise seem healthy.
func (s snapshot) settle(previous, published snapshot) snapshot {
	if !s.lacksAnyOf(published) {
		return s
	}
	next := snapshot{make(map[string]consulclient.Service), make(map[string]consulclient.Check)}
	for _, from := range []snapshot{previous, s} {
		maps.Copy(next.services, from.services)
	}
	for id, c := range published.checks {
		_, recent := previous.checks[id]
		_, listed := s.services[c.ServiceID]
		if _, kept := next.services[c.ServiceID]; recent || kept && !listed {
			next.checks[id] = c
		}
	}
	maps.Copy(next.checks, s.checks)
	return next
}
