//go:build integration

package consul

import (
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/miekg/dns"
)

// knownDifferences lists how meshkv's answers may differ from Consul's. Each subject is a row of
// "Differences from Consul" in docs/reference/consul.md, or of the table in docs/design/consul.md. The
// function remove edits the two answers so that the difference disappears.
var knownDifferences = []struct {
	subject string
	remove  func(c call, consul, mesh *answer)
}{
	{"errors", func(c call, consul, mesh *answer) {
		if consul.Status == http.StatusInternalServerError && (mesh.Status == http.StatusBadRequest || mesh.Status == http.StatusNotFound) {
			consul.Status = mesh.Status
		}
		if consul.Status == mesh.Status && slices.Contains([]int{400, 404, 500}, mesh.Status) {
			*consul = *mesh
		}
		editObjects(func(o object) { delete(o, "What") }, consul, mesh)
	}},
	{"deregistering an unknown ID", func(c call, consul, mesh *answer) {
		if strings.Contains(c.path, "/deregister/") && consul.Status == http.StatusOK && mesh.Status == http.StatusNotFound {
			*consul = *mesh
		}
	}},
	{"result of a transaction", func(c call, consul, mesh *answer) {
		theirs, _ := consul.Body.(object)
		ours, _ := mesh.Body.(object)
		if c.path != "txn" || theirs == nil || ours == nil {
			return
		}
		if failed, ok := theirs["Errors"].([]any); ok {
			theirs["Errors"] = slices.DeleteFunc(failed, func(e any) bool { return !strings.Contains(encode(ours["Errors"]), encode(e)) })
		}
		consul.Body, consul.HasIndex = object{"Results": theirs["Results"], "Errors": theirs["Errors"]}, mesh.HasIndex
	}},
	{"DNS: the SOA record", func(c call, consul, mesh *answer) {
		editRecords(c, "authority", func(record string) string { return soaSerial.ReplaceAllString(record, "$1") }, consul, mesh)
	}},
	{"DNS: TXT records", func(c call, consul, mesh *answer) {
		editRecords(c, "additional", without(" in txt "), consul)
		editRecords(c, "answer", without("consul-network-segment"), consul)
		if !strings.Contains(c.path, ".node.") {
			editRecords(c, "answer", without(" in txt "), consul)
		}
	}},
	{"DNS: records of another type", func(c call, consul, mesh *answer) {
		if c.qtype != dns.TypeANY {
			editRecords(c, "answer", func(record string) string {
				if strings.Contains(record, " in "+strings.ToLower(dns.TypeToString[c.qtype])+" ") || strings.Contains(record, " in cname ") {
					return record
				}
				return ""
			}, consul)
		}
	}},
	{"DNS: duplicate records", func(c call, consul, mesh *answer) {
		unweighted, count := func(record string) string { return srvWeight.ReplaceAllString(record, "$1") }, map[string]int{}
		editRecords(c, "answer", func(record string) string { count[unweighted(record)]++; return record }, consul)
		editRecords(c, "answer", func(record string) string {
			if count[unweighted(record)] > 1 {
				return unweighted(record)
			}
			return record
		}, consul, mesh)
		for _, section := range []string{"answer", "additional"} {
			seen := map[string]bool{}
			editRecords(c, section, func(record string) string {
				if seen[record] {
					return ""
				}
				seen[record] = true
				return record
			}, consul)
		}
	}},
	{"DNS: empty answers", func(c call, consul, mesh *answer) {
		if strings.HasPrefix(c.path, "none.node.") && (c.qtype == dns.TypeSRV || c.qtype == dns.TypeMX) {
			consul.Status = dns.RcodeNameError
		}
		if c.qtype != 0 && len(consul.Body.(object)["answer"].([]any)) == 0 {
			consul.Body.(object)["authority"] = mesh.Body.(object)["authority"]
		}
	}},
	{"`CreateIndex` and `ModifyIndex`", func(c call, consul, mesh *answer) {
		editObjects(func(o object) {
			for _, name := range []string{"CreateIndex", "ModifyIndex"} {
				if index, ok := o[name]; ok { // Consul's agent routes have the index 0
					o[name] = index != 0.0 || strings.HasPrefix(c.path, "agent/")
				}
			}
		}, consul, mesh)
	}},
	{"the service `consul`", func(c call, consul, mesh *answer) {
		editObjects(func(o object) { delete(o, "consul") }, consul, mesh)
		editLists(func(list []any) []any {
			return slices.DeleteFunc(list, func(item any) bool { o, _ := item.(object); return o["Service"] == "consul" })
		}, consul, mesh)
	}},
	{"IDs and hashes", func(_ call, consul, mesh *answer) {
		editObjects(func(o object) {
			if delete(o, "ContentHash"); o["Datacenter"] != nil && o["Node"] != nil {
				delete(o, "ID")
			}
		}, consul, mesh)
	}},
	{"empty fields", func(c call, consul, mesh *answer) {
		editObjects(func(o object) {
			delete(o, "consul-network-segment")
			if strings.HasPrefix(c.path, "agent/health/") && o["Definition"] != nil {
				o["Definition"] = object{} // only there does Consul spell out its empty fields
			}
			delete(o, "ServiceChecks")
			for name, empty := range (object{"Tags": []any{}, "ServiceTags": []any{}, "Meta": object{}, "ServiceMeta": object{}}) {
				if value, ok := o[name]; ok && value == nil {
					o[name] = empty
				}
			}
		}, consul)
	}},
	{"fields of checks", func(c call, consul, mesh *answer) {
		editObjects(func(o object) {
			if o["CheckID"] != nil {
				delete(o, "ServiceTags")
			}
			if strings.HasPrefix(c.path, "agent/health/") {
				delete(o, "Type")
			}
		}, consul, mesh)
	}},
	{"fields of sessions", func(c call, _, mesh *answer) {
		if strings.HasPrefix(c.path, "session/") {
			editObjects(func(o object) { delete(o, "Checks") }, mesh)
		}
	}},
	{"maintenance", func(_ call, consul, mesh *answer) {
		editObjects(func(o object) {
			if id, _ := o["CheckID"].(string); strings.Contains(id, "_maintenance") {
				delete(o, "Notes")
			}
		}, consul, mesh)
	}},
	{"output of checks", func(c call, consul, mesh *answer) {
		if !strings.HasPrefix(c.path, "agent/") {
			editObjects(func(o object) { delete(o, "Output") }, consul, mesh)
		}
	}},
	{"order", func(c call, consul, mesh *answer) {
		if c.path == "txn" || strings.HasPrefix(c.path, "kv/") {
			return
		}
		editLists(func(list []any) []any {
			if len(list) > 0 && (!isText(list[0]) || c.qtype != 0 || strings.HasPrefix(c.path, "catalog/services")) { // but not an instance's tags
				slices.SortFunc(list, func(a, b any) int { return strings.Compare(encode(a), encode(b)) })
			}
			return list
		}, consul, mesh)
	}},
}

var (
	soaSerial = regexp.MustCompile(`(hostmaster\S+) \d+`)
	srvWeight = regexp.MustCompile(`( in srv 1) \d+`)
)

// editRecords edits the records in one section of DNS answers. It drops those that become empty.
func editRecords(c call, section string, edit func(string) string, answers ...*answer) {
	if c.qtype == 0 {
		return
	}
	for _, a := range answers {
		kept := []any{}
		for _, record := range a.Body.(object)[section].([]any) {
			if edited := edit(record.(string)); edited != "" {
				kept = append(kept, edited)
			}
		}
		a.Body.(object)[section] = kept
	}
}

// without returns an edit that drops the records which contain part.
func without(part string) func(string) string {
	return func(record string) string {
		if strings.Contains(record, part) {
			return ""
		}
		return record
	}
}

func isText(v any) bool { _, ok := v.(string); return ok }

// rewrite applies f to every value in a JSON document, innermost first.
func rewrite(v any, f func(any) any) any {
	switch v := v.(type) {
	case object:
		for name, member := range v {
			v[name] = rewrite(member, f)
		}
	case []any:
		for i := range v {
			v[i] = rewrite(v[i], f)
		}
	}
	return f(v)
}

func editObjects(edit func(object), answers ...*answer) {
	for _, a := range answers {
		rewrite(a.Body, func(v any) any {
			if o, ok := v.(object); ok {
				edit(o)
			}
			return v
		})
	}
}

func editLists(edit func([]any) []any, answers ...*answer) {
	for _, a := range answers {
		a.Body = rewrite(a.Body, func(v any) any {
			if list, ok := v.([]any); ok {
				return edit(list)
			}
			return v
		})
	}
}
