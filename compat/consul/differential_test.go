//go:build integration

package consul

import (
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"
	"github.com/miekg/dns"

	"github.com/meshkv/meshkv/compat/consul/internal/testbed"
	"github.com/meshkv/meshkv/compat/internal/suite"
	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// A call is an HTTP request or a DNS query for one node of a cluster. In path and body, SESSION0
// and SESSION1 stand for the cluster's sessions, and CURRENT for the ModifyIndex of key.
type call struct {
	node         int
	method, path string // for DNS, the transport and the name
	body, key    string
	qtype        uint16 // zero for HTTP
}

func (c call) String() string {
	if c.qtype != 0 {
		c.body = dns.TypeToString[c.qtype]
	}
	return fmt.Sprintf("n%d: %s %s %s", c.node+1, c.method, c.path, c.body)
}

// An answer is an HTTP status with a decoded JSON body or a text, or a DNS response code with
// the records of each section.
type answer struct {
	Status   int
	Body     any
	HasIndex bool
}

// A subject is one of the two clusters.
type subject struct {
	*testbed.Cluster
	t        *testing.T
	expand   *strings.Replacer // replaces the placeholders of sessions
	collapse *strings.Replacer // replaces what is specific to the cluster with placeholders
}

func startSubject(t *testing.T, p testbed.Product) *subject {
	c, err := testbed.Start(p, testbed.Shape{Servers: 1, Agents: 1})
	check(t, err)
	t.Cleanup(c.Stop)
	var expand, collapse []string
	for i, n := range c.Nodes {
		id, _, err := n.Client.Session().CreateNoChecks(&api.SessionEntry{}, nil)
		check(t, err)
		session, ip := "SESSION"+strconv.Itoa(i), "IP"+strconv.Itoa(i)
		reverse, _ := dns.ReverseAddr(n.IP) // the address is valid
		expand = append(expand, session, id, "REVERSE"+ip, reverse)
		collapse = append(collapse, id, session, reverse, "REVERSE"+ip, n.IP, ip, hex.EncodeToString(netip.MustParseAddr(n.IP).AsSlice()), "HEX"+ip)
	}
	return &subject{c, t, strings.NewReplacer(expand...), strings.NewReplacer(collapse...)}
}

func (s *subject) send(c call) answer {
	n := s.Nodes[c.node]
	c.path, c.body = s.expand.Replace(c.path), s.expand.Replace(c.body)
	if c.qtype != 0 {
		return s.resolve(n, c)
	}
	if strings.Contains(c.path+c.body, "CURRENT") {
		pair, _, err := n.Client.KV().Get(c.key, nil)
		check(s.t, err)
		index := "0"
		if pair != nil {
			index = strconv.FormatUint(pair.ModifyIndex, 10)
		}
		c.path, c.body = strings.ReplaceAll(c.path, "CURRENT", index), strings.ReplaceAll(c.body, "CURRENT", index)
	}
	req, err := http.NewRequestWithContext(s.t.Context(), c.method, "http://"+n.HTTP()+"/v1/"+c.path, strings.NewReader(c.body))
	check(s.t, err)
	resp, err := (&http.Client{Timeout: agents.Timeout}).Do(req)
	check(s.t, err)
	defer resp.Body.Close()
	raw, err := io.ReadAll(resp.Body)
	check(s.t, err)
	text := s.collapse.Replace(string(raw))
	a := answer{resp.StatusCode, text, resp.Header.Get("X-Consul-Index") != ""}
	if resp.Header.Get("Content-Type") == "application/json" && text != "" {
		check(s.t, json.Unmarshal([]byte(text), &a.Body))
	}
	return a
}

func (s *subject) resolve(n *testbed.Node, c call) answer {
	query := new(dns.Msg).SetQuestion(c.path, c.qtype).SetEdns0(8192, false)
	r, _, err := (&dns.Client{Net: c.method, Timeout: agents.Timeout}).Exchange(query, n.DNS())
	check(s.t, err)
	sections := map[string]any{}
	for name, records := range map[string][]dns.RR{"answer": r.Answer, "authority": r.Ns, "additional": r.Extra} {
		list := []any{}
		for _, rr := range records {
			if rr.Header().Rrtype != dns.TypeOPT {
				list = append(list, strings.ToLower(s.collapse.Replace(strings.Join(strings.Fields(rr.String()), " "))))
			}
		}
		sections[name] = list
	}
	return answer{Status: r.Rcode, Body: sections}
}

func encode(v any) string {
	text, _ := json.Marshal(v) // the value came from JSON
	return string(text)
}

// firstDifference shortens two texts to the surroundings of their first difference.
func firstDifference(a, b string) (string, string) {
	i := 0
	for i < min(len(a), len(b)) && a[i] == b[i] {
		i++
	}
	from := max(0, i-200)
	return a[from:min(len(a), i+300)], b[from:min(len(b), i+300)]
}

// TestDifferential sends the same random calls to Consul and to meshkv. The answers must be equal
// apart from knownDifferences. It uses whichever version of Consul is installed.
func TestDifferential(t *testing.T) {
	t.Parallel()
	suite.Needs(t, "consul")
	consul, mesh := startSubject(t, testbed.Consul), startSubject(t, testbed.Meshkv)
	calls := generator{tier.Rand(t)}.calls(tier.Size(1000, 10_000))
	timeout := agents.Timeout
	var writes []string
	failures, statuses := 0, map[string]int{}
	for i, c := range calls {
		isWrite := c.method == http.MethodPut || c.method == http.MethodDelete
		if isWrite {
			writes = append(writes, c.String())
		}
		var want, got string
		// Both catalogs are eventually consistent, so a query on them is repeated until they agree.
		for deadline, pause := time.Now().Add(timeout), time.Millisecond; ; pause *= 2 {
			theirs, ours := consul.send(c), mesh.send(c)
			for _, d := range knownDifferences {
				d.remove(c, &theirs, &ours)
			}
			want, got = encode(theirs), encode(ours)
			if want == got || isWrite || strings.HasPrefix(c.path, "kv/") || time.Now().After(deadline) {
				statuses[c.method+" "+strconv.Itoa(ours.Status)]++
				break
			}
			time.Sleep(min(pause, time.Second))
		}
		if want == got {
			continue
		}
		want, got = firstDifference(want, got)
		t.Errorf("call %d, %v\nConsul: %s\nmeshkv: %s\nlatest writes:\n\t%s", i, c, want, got, strings.Join(writes[max(0, len(writes)-5):], "\n\t"))
		if failures, timeout = failures+1, 100*time.Millisecond; failures == 20 {
			t.FailNow()
		}
	}
	t.Logf("%d calls, by method and status: %v", len(calls), statuses)
}

func TestDifferencesAreDocumented(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/consul.md")
	check(t, err)
	_, section, _ := strings.Cut(string(page), "## Differences from Consul")
	details, err := os.ReadFile("../../docs/design/consul.md")
	check(t, err)
	_, smaller, _ := strings.Cut(string(details), "## Smaller differences from Consul")
	section += smaller
	for _, d := range knownDifferences {
		if !slices.ContainsFunc(strings.Split(section, "\n"), func(row string) bool { return strings.HasPrefix(row, "| "+d.subject+" |") }) {
			t.Errorf("neither docs/reference/consul.md nor docs/design/consul.md has a row for the difference %q", d.subject)
		}
	}
}
