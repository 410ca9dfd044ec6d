package consul

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/services"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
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

const webHCL = `# A comment.
service {
  name = "web"
  port = 0x50
  enable_tag_override = true
  meta { Team_Name = "a" }
  checks = [{
    id = "up", http = "http://localhost/", interval = "5s"
    tls_skip_verify = true
    deregister_critical_service_after = "3s" // Consul raises it
  }]
}
`

var webService = client.Service{
	Name: "web", Port: 80, EnableTagOverride: true, Meta: map[string]string{"Team_Name": "a"},
	Checks: []client.HealthCheck{{ID: "up", HTTP: "http://localhost/", Interval: 5 * time.Second, TLSSkipVerify: true, DeregisterCriticalAfter: time.Minute}},
}

// A testScript is a command that is never run.
type testScript struct {
	services.Script
	args []string
}

var withScripts = FileOptions{SkipForeignHCL: func(string) bool { return true }, NewScript: func(args []string) services.Script { return testScript{args: args} }}

func wantWarnings(t *testing.T, d *Definitions, want ...string) {
	t.Helper()
	if !slices.EqualFunc(d.Warnings, want, strings.Contains) {
		t.Errorf("got the warnings %q, want %q", d.Warnings, want)
	}
}

func TestFormsOfServices(t *testing.T) {
	type checks = []client.HealthCheck
	a, b, hour, minute := client.Service{Name: "a"}, client.Service{Name: "b"}, client.HealthCheck{TTL: time.Hour}, client.HealthCheck{TTL: time.Minute}
	for _, c := range []struct {
		name, text string
		line       int
		want       []client.Service
		warnings   []string
	}{
		{"a.json", "\ufeff" + strings.ReplaceAll(webFile, "\n", "\r\n"), 2, []client.Service{webService}, nil},
		{"a.hcl", "\ufeff" + strings.ReplaceAll(webHCL, "\n", "\r\n"), 2, []client.Service{webService}, nil},
		{"cr.hcl", strings.ReplaceAll(webHCL, "\n", "\r"), 2, []client.Service{webService}, nil},
		{"latin1.json", "{\"service\":{\"name\":\"a\",\"tags\":[\"\xe9\"]}}", 1, []client.Service{{Name: "a", Tags: []string{"\ufffd"}}}, []string{"not UTF-8"}},
		{"JSON.hcl", webFile, 2, []client.Service{webService}, nil},
		{"no-extension", webHCL, 2, []client.Service{webService}, nil},
		{"list.json", `{"service":[{"name":"a","check":[{"ttl":"1h"}],"meta":[{"k":"v"}],"port":8e1}]}`, 1,
			[]client.Service{{Name: "a", Checks: checks{hour}, Meta: map[string]string{"k": "v"}, Port: 80}}, nil},
		{"twice.json", `{"service":{"name":"a"},"service":{"name":"b"}}`, 1, []client.Service{a, b}, nil},
		{"twice.hcl", `services { name = "a" } services { name = "b" }`, 1, []client.Service{a, b}, nil},
		{"order.hcl", `service = { name = "a" check { ttl = "1h" } checks { ttl = "1m" } weights { passing = 3 } }`, 1,
			[]client.Service{{Name: "a", Checks: checks{minute, hour}, Weights: client.ServiceWeights{Passing: 3, Warning: 1}}}, nil},
		// These files keep the meaning that they had in version 0.3.
		{"order.json", `{"service":{"name":"a","checks":[{"ttl":"1m"},null],"check":{"ttl":"1h"},"weights":{"passing":3}}}`, 1,
			[]client.Service{{Name: "a", Checks: checks{hour, minute}, Weights: client.ServiceWeights{Passing: 3}}},
			[]string{"give each check an id", "the warning weight is 0"}},
		{"foreign.hcl", `name = "a"`, 1, nil, []string{`ignored "name"`}},

		{"newer.hcl", `service { name = "a" locality { zone = "z" } check { tcp = "b:1" tcp_use_tls = true failures_before_warning = 1 failures_before_critical = 3 shell = "sh" } }`, 1,
			[]client.Service{{Name: "a", Checks: checks{{TCP: "b:1", TCPUseTLS: true, FailuresBeforeWarning: 1, FailuresBeforeCritical: 3}}}},
			[]string{`ignored the field "shell"`, `ignored the field "locality"`}},
		{"no-host.hcl", `service { name = "a" check { http = "http://:9000/" } }`, 1, []client.Service{{Name: "a", Checks: checks{{HTTP: "http://localhost:9000/"}}}}, nil},
		{"ports.hcl", `service { name = "a" ports = [{ name = "b" port = 1 }] ports { name = "c" port = 2 default = true } }`, 1,
			[]client.Service{{Name: "a", Port: 2, Ports: []client.ServicePort{{Name: "b", Port: 1}, {Name: "c", Port: 2, Default: true}}}}, nil},
		{"label.hcl", `service { name = "a" tagged_addresses "wan" { address = "b" } }`, 1,
			[]client.Service{{Name: "a", TaggedAddresses: map[string]client.ServiceAddress{"wan": {Address: "b"}}}}, nil},
		{"units.json", `{"service":{"name":"a","check":{"grpc":"b:1/c","interval":2000000000,"timeout":5}}}`, 1,
			[]client.Service{{Name: "a", Checks: checks{{GRPC: "b:1/c", Interval: 2 * time.Second, Timeout: 5 * time.Second}}}},
			[]string{"write 2s", "units.json: line 1: timeout has no unit, and counts as 5s; write 5s"}},
		{"dropped.json", `{"service":{"name":"b","token":"t",` + "\n" + `"name":"a"}}`, 1, []client.Service{a},
			[]string{`line 1: ignored "name", because line 2 has the same key`, "ignored the token"}},
	} {
		path := filepath.Join(writeFiles(t, c.name, c.text), c.name)
		var want services.Declarations
		for _, s := range c.want {
			if err := want.AddService(fmt.Sprintf("%s: line %d", path, c.line), s, make([]services.Script, len(s.Checks))); err != nil {
				t.Fatal(err)
			}
		}
		d, err := ReadDefinitions([]string{path}, FileOptions{})
		if err != nil || !reflect.DeepEqual(d.Declarations, want) {
			t.Errorf("%s: got %v, or other services than %+v", c.name, err, c.want)
			continue
		}
		wantWarnings(t, d, c.warnings...)
	}
}

func TestReadDefinitions(t *testing.T) {
	dir := writeFiles(t,
		"a.json", `{"check":[{"name":"backup","service_id":"db","args":["backup","--check"]}]}`,
		"b.JSON", `{"services":[{"name":"db","check":{"ttl":"1h"}}],"check":{"name":"disk","ttl":"1h","deregister_critical_service_after":"1h"},"data_dir":"/var/lib/consul"}`,
		"consul.hcl", "# service {\nencrypt = \"secret\"\nports {\n dns = 53\n grpc = 8502\n}\ncheck_update_interval = \"1m\"\n",
		"empty.json", "\n", "README", "not JSON", ".a.json", "an editor's file", "template.hcl", "{{ bind }}")
	d, err := ReadDefinitions([]string{dir}, withScripts)
	if err != nil {
		t.Fatal(err)
	}
	var want services.Declarations
	a, b := filepath.Join(dir, "a.json: line 1"), filepath.Join(dir, "b.JSON: line 1")
	want.AddService(b, client.Service{Name: "db", Checks: []client.HealthCheck{{ID: "service:db", TTL: time.Hour}}}, []services.Script{nil})
	want.AddCheck(a, "db", client.HealthCheck{Name: "backup"}, testScript{args: []string{"backup", "--check"}})
	want.AddCheck(b, "", client.HealthCheck{Name: "disk", TTL: time.Hour}, nil)
	if !reflect.DeepEqual(d.Declarations, want) {
		t.Errorf("got %+v, want %+v", d.Declarations, want)
	}
	wantWarnings(t, d, "the check has no service_id", `b.JSON: line 1: ignored the Consul setting "data_dir": use --data-dir`,
		`line 2: ignored the Consul setting "encrypt": use "meshkv init"`, `line 4: ignored the Consul setting "ports.dns": use --dns`,
		`line 5: ignored "ports.grpc": no setting replaces it`, `line 7: ignored "check_update_interval"`, "template.hcl: line 1: invalid character")
}

func TestBridgeRejectsChecksThatConsulNumbersDifferently(t *testing.T) {
	paths := []string{writeFiles(t, "web.json", `{"service": {"name": "web", "check": {"ttl": "1s"}, "checks": [{"ttl": "2s"}]}}`)}
	if _, err := ReadDefinitions(paths, FileOptions{}); err != nil {
		t.Errorf("without a bridge: %v", err)
	}
	if _, err := ReadDefinitions(paths, FileOptions{Bridged: true}); err == nil || !strings.Contains(err.Error(), "give each check an id") {
		t.Errorf("with a bridge: got %v, want advice to name the checks", err)
	}
}

func TestOnlyPassingNamesItsFlag(t *testing.T) {
	d, err := ReadDefinitions([]string{writeFiles(t, "consul.hcl", "dns_config {\n only_passing = true\n}")}, withScripts)
	if err != nil {
		t.Fatal(err)
	}
	wantWarnings(t, d, `line 2: ignored the Consul setting "dns_config.only_passing": use --dns-only-passing`)
}

func TestRejectedDefinitions(t *testing.T) {
	for want, files := range map[string][]string{
		"a.json: line 3: invalid character":                                         {"a.json", "{\n\"service\": {\"name\": \"a\",\n}}"},
		"a.json: line 1: expected an object, got array":                             {"a.json", `[{"name":"a"}]`},
		"services: expected an array, got object":                                   {"a.json", `{"services":{"name":"a"}}`},
		"line 2: tags: expected an array, got string":                               {"a.json", "{\"service\":{\"name\":\"a\",\n\"tags\":\"x\"}}"},
		`line 1: meshkv does not support the field "udp"`:                           {"a.json", `{"service":{"name":"a","check":{"udp":"localhost:1"}}}`},
		`a.json: line 1: the file has a service's fields at the top`:                {"a.json", `{"Name":"web","Check":{"Name":"up","TTL":"1h"}}`},
		`b.json: line 2: service "web": the service ID "web" is already defined in`: {"a.json", webFile, "b.json", webFile},
		`the check ID "up" is already used in`:                                      {"a.json", webFile, "b.json", `{"check":{"id":"up","ttl":"1h"}}`},
		"a.hcl: line 3: ":                                                           {"a.hcl", "service {\n name = \"a\"\n port = = 1\n}"},
		"a.hcl: line 2: invalid number":                                             {"a.hcl", "service {\n port = 99999999999999999999\n}"},
		"a.hcl: line 3: unknown field \"prot\"":                                     {"a.hcl", "service {\n name = \"a\"\n prot = 1\n}"},
		`line 1: the block has the label "web"`:                                     {"a.hcl", `service "web" { port = 80 }`},
		`write name = "up" inside the block`:                                        {"a.hcl", `service { name = "a" check "up" { ttl = "1h" } }`},
		"look for a missing comma":                                                  {"a.json", `{"service":{"name":"a" "port":80}}`},
		`on line 2, write "10s"`:                                                    {"a.hcl", "check {\n interval = 10s\n}"},
		"no service mesh":                                                           {"a.hcl", `service { name = "a" connect { sidecar_service {} } }`},
		"no Docker checks":                                                          {"a.hcl", `check { name = "a" args = ["true"] docker_container_id = "b" }`},
		"args: expected a command":                                                  {"a.hcl", `check { name = "a" args = "true" }`},
		"removed in Consul 1.1; write args":                                         {"a.hcl", `check { name = "a" script = "true" }`},
		"set exactly one":                                                           {"a.hcl", `check { name = "a" args = ["true"] ttl = "1h" }`},
	} {
		if _, err := ReadDefinitions([]string{writeFiles(t, files...)}, withScripts); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

// Consul raises a short DeregisterCriticalServiceAfter, so a service that starts slowly stays.
func TestShortDeregistrationIsRaised(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		a := startAgents(t, c, nodetest.Shape{Agents: 1})[0]
		a.expect(`PUT agent/service/register {"Name":"slow","Check":{"TTL":"1h","DeregisterCriticalServiceAfter":"3s"}}`, "200")
		nodetest.Settle(59 * time.Second)
		a.expect("GET agent/checks", `200 {"service:slow":...`)
		nodetest.Settle(2 * time.Second)
		a.expect("GET agent/checks", "200 {}")
	})
}

// No service file may cause a panic, which would end an agent that reloads it.
func FuzzServiceFiles(f *testing.F) {
	for _, seed := range []string{webFile, webHCL, "a = <<-X\n b\n X\n", `a "b" "c" { d = [[1.5], "\x"] }`} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) { ReadDefinitions([]string{writeFiles(t, "a.hcl", text)}, withScripts) })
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
