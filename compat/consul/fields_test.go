//go:build integration

package consul

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/consul/api"

	"github.com/meshkv/meshkv/compat/consul/internal/testbed"
)

// fieldValues has a valid value for each field of a registration that needs a particular one.
var fieldValues = object{
	"Namespace": "default", "Partition": "default", "Status": "passing", "Method": "POST", "ServiceID": "fields",
	"Interval": "1h", "Timeout": "1s", "TTL": "1h", "DeregisterCriticalServiceAfter": "1h",
	"HTTP": "http://127.0.0.1:1/", "TCP": "127.0.0.1:1", "GRPC": "127.0.0.1:1", "Header": object{"A": []string{"b"}},
	"Meta": object{"a": "b"}, "Tags": []string{"a"}, "Args": []string{"true"}, "Weights": object{"Passing": 2},
	"Ports": []object{{"Name": "a", "Port": 1, "Default": true}}, "TaggedAddresses": object{"wan": object{"Address": "a"}},
	"Check": object{"TTL": "1h"}, "Checks": []object{{"TTL": "1h"}}, "Connect": object{"Native": true}, "Proxy": object{"LocalServicePort": 1},
}

// unsupportedFields belong to the features that docs/reference/consul.md lists as not supported.
var unsupportedFields = []string{"Kind", "Proxy", "Connect", "Args", "DockerContainerID", "UDP", "H2PING", "AliasNode", "AliasService"}

// TestEveryFieldOfRegistrations sets each field of the Go client's types by itself.
func TestEveryFieldOfRegistrations(t *testing.T) {
	t.Parallel()
	c, err := testbed.Start(testbed.Meshkv, testbed.Shape{Servers: 1})
	check(t, err)
	t.Cleanup(c.Stop)
	byKind := map[reflect.Kind]any{reflect.String: "a", reflect.Bool: true, reflect.Int: 1, reflect.Pointer: object{"Zone": "a"}}
	walk := func(route string, registration any, base func(field string) object) {
		for _, f := range reflect.VisibleFields(reflect.TypeOf(registration)) {
			if f.Anonymous {
				continue
			}
			body, name := base(f.Name), f.Name
			if tagged, _, _ := strings.Cut(f.Tag.Get("json"), ","); tagged != "" {
				name = tagged
			}
			if body[name] = fieldValues[f.Name]; body[name] == nil {
				body[name] = byKind[f.Type.Kind()]
			}
			_, err := c.Nodes[0].Client.Raw().Write("/v1/agent/"+route+"/register", body, nil, nil)
			refused := err != nil && !strings.Contains(err.Error(), "unknown field")
			if want := slices.Contains(unsupportedFields, f.Name); body[name] == nil || want && !refused || !want && err != nil {
				t.Errorf("%s %s: %v", route, encode(body), err)
			}
		}
	}
	walk("service", api.AgentServiceRegistration{}, func(field string) object { return object{"Name": "fields", "ID": field} })
	register(t, c.Nodes[0], &api.AgentServiceRegistration{Name: "fields"})
	walk("check", api.AgentCheckRegistration{}, func(field string) object {
		body := object{"Name": "check-" + field, "ServiceID": "fields"}
		if !slices.Contains([]string{"HTTP", "TCP", "GRPC"}, field) {
			body["TTL"] = "1h"
		}
		return body
	})
}
