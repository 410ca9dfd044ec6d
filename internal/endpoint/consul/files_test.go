package consul

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
)

// writeFiles creates a directory. Its arguments are pairs of a name and a text.
func writeFiles(t *testing.T, files ...string) string {
	dir := t.TempDir()
	for i := 0; i < len(files); i += 2 {
		if err := os.WriteFile(filepath.Join(dir, files[i]), []byte(files[i+1]), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

const webFile = `{
  "service": {
    "name": "web", "port": 80, "enable_tag_override": true, "meta": {"Team_Name": "a"},
    "checks": [{"id": "up", "http": "http://localhost/", "interval": "5s", "tls_skip_verify": true, "deregister_critical_service_after": "1m"}]
  }
}
`

func TestReadDefinitions(t *testing.T) {
	dir := writeFiles(t,
		"a.json", "\ufeff"+strings.ReplaceAll(webFile, "\n", "\r\n"),
		"b.JSON", `{"services":[{"name":"db"}],"check":{"name":"disk","ttl":"1h"},"data_dir":"/var/lib/consul"}`,
		"backup.json", `{"check":{"name":"backup","service_id":"db","ttl":"1h"}}`,
		"consul.hcl", "# service {\ndata_dir = \"/opt/consul\"\ncheck_update_interval = \"1m\"\n",
		"empty.json", "\n", "README", "not JSON", ".a.json", "an editor's file")
	d, err := ReadDefinitions([]string{dir})
	if err != nil {
		t.Fatal(err)
	}
	want := client.Service{
		Name: "web", Port: 80, EnableTagOverride: true, Meta: map[string]string{"Team_Name": "a"},
		Checks: []client.HealthCheck{{ID: "up", HTTP: "http://localhost/", Interval: 5 * time.Second, TLSSkipVerify: true, DeregisterCriticalAfter: time.Minute}},
	}
	if len(d.services) != 2 || !reflect.DeepEqual(d.services[0].definition.Service, want) {
		t.Fatalf("services: %+v", d.services)
	}
	if checks := d.services[1].definition.Checks; len(checks) != 1 || checks[0].ID != "backup" {
		t.Errorf("db would be registered before its check: %+v", checks)
	}
	if len(d.checks) != 1 || d.checks[0].definition.Name != "disk" {
		t.Errorf("checks: %+v", d.checks)
	}
	if len(d.Warnings) != 2 || !strings.Contains(d.Warnings[0], `b.JSON: skipped ["data_dir"]`) || !strings.Contains(d.Warnings[1], "consul.hcl: skipped") {
		t.Errorf("warnings: %q", d.Warnings)
	}
}

func TestRejectedDefinitions(t *testing.T) {
	for want, files := range map[string][]string{
		"a.json: line 3: invalid character":                  {"a.json", "{\n\"service\": {\"name\": \"a\",\n}}"},
		"a.json: expected an object, got array":              {"a.json", `[{"name":"a"}]`},
		"services: expected an array, got object":            {"a.json", `{"services":{"name":"a"}}`},
		"service: tags: expected an array, got string":       {"a.json", `{"service":{"name":"a","tags":"x"}}`},
		`check: meshkv does not support the field "grpc"`:    {"a.json", `{"service":{"name":"a","check":{"grpc":"localhost:1"}}}`},
		`a.json: the file has a service's fields at the top`: {"a.json", `{"Name":"web","Check":{"Name":"up","TTL":"1h"}}`},
		"b.hcl: meshkv does not read HCL":                    {"b.hcl", "\ufeffserver = false\r\n  checks = []\r\n"},
		"a.hcl: meshkv does not read HCL":                    {"a.hcl", `service { name = "a" }`},
		`b.json: the service ID "web" is already defined in`: {"a.json", webFile, "b.json", webFile},
	} {
		if _, err := ReadDefinitions([]string{writeFiles(t, files...)}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

// No request body may cause a panic, or an error of several lines.
func FuzzBodies(f *testing.F) {
	for _, seed := range []string{webFile, `{"Name":"a","Check":{"TTL":5}}`, `[{"KV":{"Verb":"lock","Key":"a","Session":"x"}}]`, `{"TTL":"1s","LockDelay":-1}`, "{"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		var (
			ops     []txnOp
			session sessionRequest
		)
		errs := []error{decodeJSON(body, new(serviceDefinition)), decodeJSON(body, &ops), decodeJSON(body, &session)}
		_, _, txnErr := translateTxn(ops)
		_, _, grantErr := session.grant("a1")
		for _, err := range append(errs, txnErr, grantErr) {
			if err != nil && strings.Contains(string(errorReply(err).body), "\n") {
				t.Errorf("the error has several lines: %v", err)
			}
		}
	})
}
