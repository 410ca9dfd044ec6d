//go:build integration

package consul

import (
	"bytes"
	"encoding/json"
	"reflect"
	"testing"

	"github.com/hashicorp/consul/api"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/consulbridge/consulclient"
)

// convert passes a value through JSON. If strict is true, to must know every field.
func convert(t *testing.T, from, to any, strict bool) {
	t.Helper()
	text, err := json.Marshal(from)
	check(t, err)
	d := json.NewDecoder(bytes.NewReader(text))
	if strict {
		d.DisallowUnknownFields()
	}
	check(t, d.Decode(to))
}

// The Consul that the tests can run is old, so this test holds the bridge's types to the current library.
func TestBridgeTypesMatchLibrary(t *testing.T) {
	service := consulclient.Service{
		Kind: "connect-proxy", ID: "web-1", Service: "web", Tags: []string{"a"}, Address: "10.0.0.1", Port: 80, Meta: map[string]string{"k": "v"},
		Weights: client.ServiceWeights{Passing: 3, Warning: 2}, EnableTagOverride: true,
		TaggedAddresses: map[string]client.ServiceAddress{"wan": {Address: "192.0.2.1", Port: 81}}, Ports: []client.ServicePort{{Name: "http", Port: 80, Default: true}},
	}
	for _, c := range []struct{ ours, theirs any }{
		{&service, new(api.AgentService)},
		{&consulclient.Check{CheckID: "c", Name: "n", ServiceID: "web-1", Type: "h2ping", Status: "warning", Notes: "notes", Output: "out"}, new(api.AgentCheck)},
		{&consulclient.Pair{Key: "k", Value: []byte("v"), Flags: api.SemaphoreFlagValue, Session: "s"}, new(api.KVPair)},
	} {
		back := reflect.New(reflect.TypeOf(c.ours).Elem()).Interface()
		convert(t, c.ours, c.theirs, true)
		convert(t, c.theirs, back, false)
		if !reflect.DeepEqual(back, c.ours) {
			t.Errorf("through %T: got %+v, want %+v", c.theirs, back, c.ours)
		}
	}
	service.Service = ""
	ttl := consulclient.TTLCheck{CheckID: "c", Name: "n", Status: "passing", TTL: "30s", DeregisterCriticalServiceAfter: "1h"}
	convert(t, consulclient.Registration{Service: service, Name: "web", Check: ttl}, new(api.AgentServiceRegistration), true)
	for _, id := range []string{api.NodeMaint, api.ServiceMaintPrefix + "web"} {
		if !(consulclient.Check{CheckID: id}).IsMaintenance() {
			t.Errorf("%s is not maintenance", id)
		}
	}
}
