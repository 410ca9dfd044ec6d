//go:build integration

package consul

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/url"
	"slices"
	"strings"

	"github.com/miekg/dns"
)

// A generator draws calls from small domains, so that they often concern the same things.
type generator struct{ *rand.Rand }

type object = map[string]any

func pick[T any](g generator, choices ...T) T { return choices[g.IntN(len(choices))] }

// some returns a random subset in random order.
func some[T any](g generator, choices ...T) (subset []T) {
	for _, i := range g.Perm(len(choices)) {
		if g.IntN(3) == 0 {
			subset = append(subset, choices[i])
		}
	}
	return subset
}

// withSome adds a random subset of the optional fields to o.
func (g generator) withSome(o, optional object) object {
	for _, name := range slices.Sorted(maps.Keys(optional)) {
		if g.IntN(2) == 0 {
			o[name] = optional[name]
		}
	}
	return o
}

// serviceNames has the name for each service ID. An ID keeps its name, because Consul would
// continue to list its checks under the old one.
var serviceNames = map[string]string{"web": "web", "i1": "web", "i/3:a": "web", "db": "db", "i2": "a:b", "x": "_x", "ext": "ext"}

func (g generator) name() string { return serviceNames[g.id()] }
func (g generator) queryName() string {
	return pick(g, g.name(), g.name(), g.name(), "WEB", "none")
}
func (g generator) id() string  { return pick(g, slices.Sorted(maps.Keys(serviceNames))...) }
func (g generator) tag() string { return pick(g, "v1", "v2", "Blue", "blue", "x.y") }
func (g generator) status() string {
	return pick(g, "passing", "passing", "passing", "warning", "critical")
}
func (g generator) nodeName() string { return pick(g, "n1", "n1", "n2", "n2", "N2", "none") }
func (g generator) key() string      { return pick(g, "a", "a/", "a/b", "a/b/c", "a/c", "ab", "b", "é") }

func (g generator) checkID() string {
	return pick(g, "service:"+g.id(), "service:"+g.id(), "service:"+g.id()+":1", "c1", "c2", "c3")
}

// calls returns at least n calls.
func (g generator) calls(n int) (all []call) {
	for len(all) < n {
		c := pick(g, g.change, g.change, g.change, g.query, g.query, g.query, g.query, g.dns, g.dns, g.dns, g.kv, g.kv)()
		c.node = g.IntN(2)
		all = append(all, c)
		if strings.Contains(c.path, "replace-existing-checks") { // which ends maintenance only in Consul
			var s struct{ ID, Name string }
			_ = json.Unmarshal([]byte(c.body), &s) // the body came from encode
			all = append(all, call{node: c.node, method: "PUT", path: "agent/service/maintenance/" + cmp.Or(s.ID, s.Name, "none") + "?enable=false"})
		}
	}
	return all
}

func putCall(path string, body any) call {
	c := call{method: "PUT", path: path}
	if body != nil {
		c.body = encode(body)
	}
	return c
}

func (g generator) check() object {
	return g.withSome(object{"TTL": "1h", "Status": g.status()}, object{"Name": "named", "Notes": "notes", "OutputMaxSize": 4096, "DeregisterCriticalServiceAfter": "1h"})
}

func (g generator) service() object {
	id := g.id()
	s := g.withSome(object{"Name": serviceNames[id], "ID": id}, object{
		"Tags": some(g, "v1", "v2", "Blue", "x.y"), "Address": pick(g, "192.0.2.1", "192.0.2.2", "2001:db8::1"), "Port": pick(g, 80, 81, 65535),
		"Meta": pick(g, object{}, object{"env": "prod"}, object{"env": "test", "k": ""}), "Weights": object{"Passing": 1 + g.IntN(3), "Warning": g.IntN(2)},
		"TaggedAddresses": object{pick(g, "grpc", "wan"): object{"Address": "192.0.2.9", "Port": 9}},
		"Proxy":           object{"MeshGateway": object{}}, "Connect": object{},
	})
	switch g.IntN(12) {
	case 0, 1, 2, 3:
		s["Check"] = g.check()
	case 4:
		s["Checks"] = []object{g.check(), g.check()}
	case 5:
		s["Checks"] = []object{g.check()}
	case 6:
		s["Name"], s["ID"] = pick(g, "web", "db"), ""
	case 7:
		maps.Copy(s, pick(g, object{"Name": ""}, object{"Port": "80"}, object{"Prot": 80}, object{"Weights": object{"Passing": -1}},
			object{"Check": object{"TTL": "1h", "Status": "fine"}}, object{"Check": object{"TTL": "soon"}}))
	}
	if s["Name"] == "ext" { // a service of its own, because one answer cannot have both a CNAME and addresses
		s["Address"] = "db.example.com"
	}
	return s
}

func (g generator) change() call {
	maintenance := "?enable=" + pick(g, "true", "true&reason=upgrade", "false", "false", "false", "false", "false", "false", "maybe")
	check := g.withSome(object{"TTL": "1h", "Status": g.status()}, object{"Notes": "notes"})
	// A check stays with its service, because meshkv rejects an ID that another service has.
	maps.Copy(check, pick(g, object{"Name": "c1"}, object{"Name": "c2", "ServiceID": "i1"}, object{"ID": "c3", "Name": "third", "ServiceID": "db"}))
	return pick(g,
		putCall("agent/service/register"+pick(g, "", "?replace-existing-checks=true"), g.service()),
		putCall("agent/service/register"+pick(g, "", "?replace-existing-checks=true"), g.service()),
		putCall("agent/service/register", g.service()),
		putCall("agent/service/deregister/"+g.id(), nil),
		putCall(pick(g, "agent/service/maintenance/"+g.id(), "agent/maintenance")+maintenance, nil),
		putCall("agent/check/register", check),
		putCall("agent/check/deregister/"+g.checkID(), nil),
		putCall("agent/check/"+pick(g, "pass/", "pass/", "warn/", "fail/")+g.checkID()+pick(g, "", "?note=note"), nil),
		putCall("agent/check/update/"+g.checkID(), object{"Status": pick(g, g.status(), g.status(), "fine"), "Output": "output"}),
	)
}

// filter returns an expression whose comparisons come from term.
func (g generator) filter(depth int, term func() string) string {
	if depth == 0 || g.IntN(2) == 0 {
		return term()
	}
	return fmt.Sprintf(pick(g, "%s and %s", "%s or %s", "not (%s) and %s", "(%s) or not %s"), g.filter(depth-1, term), term())
}

// serviceTerm compares a field of a service. The selectors start with prefix.
func (g generator) serviceTerm(prefix string) string {
	return strings.ReplaceAll(pick(g,
		`"`+g.tag()+`" in $Tags`, `$Tags not contains "`+g.tag()+`"`, `$Tags is empty`, `$Port == 80`, `$Port != 81`, `$ID matches "^i[12]"`,
		`$Meta.env == prod`, `$Meta["env"] != "test"`, `$Meta.env matches "^p"`, `k in $Meta`, `$Weights.Passing == 2`, `"192" in $Address`,
		`$Kind == ""`, `$TaggedAddresses.grpc.Port == 9`,
		`lan_ipv4 in $TaggedAddresses`, pick(g, `$Port == eighty`, `$Prot == 80`, `$Tags == v1`, `$ID matches "("`, `$ID ==`),
	), "$", prefix)
}

func (g generator) checkTerm(prefix string) string {
	return prefix + pick(g, "Status == "+g.status(), "Status != passing", `ServiceName == web`, `ServiceID == ""`, `CheckID == serfHealth`,
		`Node == n1`, `Type == ttl`, `Name matches "^Service"`)
}

func (g generator) nodeTerm(prefix string) string {
	return prefix + pick(g, "Node == n1", "Meta.rack == n2", "Meta contains rack", "Datacenter == dc1", "TaggedAddresses contains wan")
}

func (g generator) query() call {
	service, check, node := func() string { return g.serviceTerm("") }, func() string { return g.checkTerm("") }, func() string { return g.nodeTerm("") }
	health := func() string {
		return pick(g, g.serviceTerm("Service."), g.serviceTerm("Service."), g.checkTerm("Checks."), g.nodeTerm("Node."))
	}
	type route struct {
		path string
		term func() string // nil if the route has no filter in every version of Consul
	}
	r := pick(g,
		route{"health/service/" + g.queryName(), health}, route{"health/service/" + g.queryName(), health},
		route{"health/checks/" + g.queryName(), check}, route{"health/node/" + g.nodeName(), check},
		route{"health/state/" + pick(g, "any", g.status()), check},
		route{"catalog/service/" + g.queryName(), func() string { return g.serviceTerm("Service") }},
		route{"catalog/services", nil}, route{"catalog/nodes", node}, route{"catalog/datacenters", nil},
		route{pick(g, "catalog/node/", "catalog/node-services/") + g.nodeName(), service},
		route{"agent/services", service}, route{"agent/checks", check}, route{"agent/service/" + g.id(), nil},
		route{pick(g, "agent/health/service/id/"+g.id(), "agent/health/service/name/"+g.queryName()), nil},
	)
	params := some(g, "tag="+g.tag(), pick(g, "passing", "passing=1", "passing=false", "tag="+g.tag()), pick(g, "stale", "consistent", "dc=dc1", "format=text"),
		pick(g, "node-meta=rack:"+g.nodeName(), "near=_agent", "near="+g.nodeName(), "pretty"))
	if strings.Contains(r.path, "/node/") || strings.Contains(r.path, "/node-services/") { // where Consul ignores node-meta
		params = slices.DeleteFunc(params, func(p string) bool { return strings.HasPrefix(p, "node-meta") })
	}
	if r.term != nil && g.IntN(2) == 0 {
		params = append(params, "filter="+url.QueryEscape(g.filter(2, r.term)))
	}
	return call{method: "GET", path: r.path + "?" + strings.Join(params, "&")}
}

func (g generator) dns() call {
	service, domain := pick(g, "web", "web", "db", "WEB", "ext", "none"), pick(g, "consul.", "dc1.consul.", "Consul.")
	c := call{method: pick(g, "udp", "tcp"), qtype: pick(g, dns.TypeA, dns.TypeA, dns.TypeAAAA, dns.TypeSRV, dns.TypeSRV, dns.TypeANY, dns.TypeTXT, dns.TypeMX)}
	c.path = pick(g,
		service+".service."+domain, service+".service."+domain, g.tag()+"."+service+".service."+domain,
		"_"+service+"._"+pick(g, "tcp", "v1", "blue")+".service."+domain, g.nodeName()+".node."+domain,
		pick(g, "c0000201", "20010db8000000000000000000000001")+".addr."+domain,
	)
	if g.IntN(10) == 0 {
		c.path, c.qtype = pick(g, "REVERSEIP0", "REVERSEIP1"), dns.TypePTR
	}
	return c
}

func (g generator) kv() call {
	key, session := g.key(), pick(g, "SESSION0", "SESSION1")
	path := "kv/" + url.PathEscape(key)
	op := func() object {
		verb := pick(g, "set", "set", "cas", "lock", "unlock", "get", "get-tree", "check-index", "check-session", "check-not-exists", "delete", "delete-tree", "delete-cas")
		return object{"KV": object{"Verb": verb, "Key": g.key(), "Value": []byte(fmt.Sprint(g.Uint32())), "Flags": g.IntN(2), "Session": session}}
	}
	put := call{method: "PUT", key: key, body: pick(g, "", "value", "other")}
	put.path = path + "?" + pick(g, "", "flags=7", "cas=0", "cas=1", "cas=CURRENT", "acquire="+session, "acquire="+session, "release="+session)
	return pick(g, put, put, put,
		call{method: "GET", path: path + "?" + pick(g, "", "raw", "recurse", "keys", "keys&separator=/")},
		call{method: "GET", path: pick(g, path, "kv/") + "?" + pick(g, "recurse", "keys&separator=/", "keys&consistent")},
		call{method: "DELETE", key: key, path: path + "?" + pick(g, "", "recurse", "cas=0", "cas=1", "cas=CURRENT")},
		call{method: "GET", path: "session/" + pick(g, "info/"+session, "info/00000000-0000-0000-0000-000000000001", "list", "node/n1")},
		putCall("txn", []object{op(), op(), op()}[:1+g.IntN(3)]),
	)
}
