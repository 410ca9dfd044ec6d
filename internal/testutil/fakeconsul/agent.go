// Package fakeconsul imitates the local API of a Consul agent, for tests of the bridge in virtual time.
// jepsen/systemd tests the bridge with the real program.
package fakeconsul

import (
	"encoding/json"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/consulbridge/consulclient"
)

// An ACL says what the agent lets the client do.
type ACL int

// The ACLs. As in Consul, a listing succeeds with what the client may read.
const (
	AllowAll ACL = iota
	ReadOnly
	NoNodes
	DenyAll
)

// An Agent is safe for concurrent use.
type Agent struct {
	name, address string
	listener      net.Listener
	server        http.Server
	stall         atomic.Pointer[string]

	mu         sync.Mutex // protects the fields below
	services   map[string]consulclient.Service
	checks     map[string]consulclient.Check
	expires    map[string]time.Time // of the TTL checks
	acl        ACL
	emptyLists int // how many more listings of the checks are empty; negative since the last one
	writes     int
}

// Serve starts an agent with the given node name and address on l.
func Serve(l net.Listener, name, address string) *Agent {
	a := &Agent{name: name, address: address, listener: l}
	a.services, a.checks, a.expires = make(map[string]consulclient.Service), make(map[string]consulclient.Check), make(map[string]time.Time)
	a.server.Handler = http.HandlerFunc(a.serve)
	go a.server.Serve(l) // it ends with Close
	return a
}

// Addr returns the address of the API.
func (a *Agent) Addr() string { return a.listener.Addr().String() }

// Close stops the API.
func (a *Agent) Close() { a.server.Close() }

func (a *Agent) locked(f func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	f()
}

// Register adds an instance without checks.
func (a *Agent) Register(name, id string, port int) {
	a.locked(func() { a.services[id] = consulclient.Service{ID: id, Service: name, Port: port} })
}

// OverrideTags sets the tags of an instance, as a change in the catalog does with EnableTagOverride.
func (a *Agent) OverrideTags(id string, tags ...string) {
	a.locked(func() {
		s := a.services[id]
		s.Tags, s.EnableTagOverride = tags, true
		a.services[id] = s
	})
}

// Deregister removes an instance with its checks.
func (a *Agent) Deregister(id string) { a.locked(func() { a.deregister(id) }) }

func (a *Agent) deregister(id string) {
	delete(a.services, id)
	maps.DeleteFunc(a.checks, func(_ string, c consulclient.Check) bool { return c.ServiceID == id })
}

// SetCheck adds or changes the check "service:ID".
func (a *Agent) SetCheck(id string, status client.CheckStatus, output string) {
	a.locked(func() {
		a.checks["service:"+id] = consulclient.Check{CheckID: "service:" + id, ServiceID: id, Status: status, Output: output}
	})
}

// SetNodeCheck adds or changes a check of the node.
func (a *Agent) SetNodeCheck(id string, status client.CheckStatus) {
	a.locked(func() { a.checks[id] = consulclient.Check{CheckID: id, Status: status} })
}

// SetMaintenance drains an instance, or the node if id is empty, or ends that.
func (a *Agent) SetMaintenance(id string, on bool) {
	check := consulclient.Check{CheckID: "_service_maintenance:" + id, ServiceID: id, Status: client.CheckCritical}
	if id == "" {
		check.CheckID = "_node_maintenance"
	}
	a.locked(func() {
		delete(a.checks, check.CheckID)
		if on {
			a.checks[check.CheckID] = check
		}
	})
}

// SetACL changes the client's permissions.
func (a *Agent) SetACL(acl ACL) { a.locked(func() { a.acl = acl }) }

// Reload makes the next listing of the checks empty, unless one of the last three was.
func (a *Agent) Reload() {
	a.locked(func() {
		if a.emptyLists <= -3 {
			a.emptyLists = 1
		}
	})
}

// SetStall makes every request for a path with the given suffix hang.
func (a *Agent) SetStall(suffix string) { a.stall.Store(&suffix) }

// Writes returns the number of requests that have changed something.
func (a *Agent) Writes() (n int) {
	a.locked(func() { n = a.writes })
	return n
}

// IDs returns the sorted IDs of a service's instances.
func (a *Agent) IDs(name string) (ids []string) {
	a.locked(func() {
		for id, s := range a.services {
			if s.Service == name {
				ids = append(ids, id)
			}
		}
	})
	slices.Sort(ids)
	return ids
}

// Status returns the status of an instance by its own checks, or "" if it does not exist.
func (a *Agent) Status(id string) (status string) {
	a.locked(func() {
		if _, ok := a.services[id]; ok {
			status = "passing"
		}
		a.expire()
		for _, c := range a.checks {
			if c.ServiceID == id && c.Status != client.CheckPassing && status != "critical" {
				status = string(c.Status)
			}
		}
	})
	return status
}

func (a *Agent) expire() {
	for id, at := range a.expires {
		if c, ok := a.checks[id]; ok && time.Now().After(at) {
			c.Status = client.CheckCritical
			a.checks[id] = c
		}
	}
}

func (a *Agent) serve(w http.ResponseWriter, r *http.Request) {
	var body struct {
		consulclient.Registration
		Status client.CheckStatus
	}
	_ = json.NewDecoder(r.Body).Decode(&body) // most requests have none
	if suffix := a.stall.Load(); suffix != nil && strings.HasSuffix(r.URL.Path, *suffix) {
		<-r.Context().Done()
		return
	}
	var text []byte
	status := http.StatusOK
	a.locked(func() {
		path := strings.TrimPrefix(r.URL.Path, "/v1/agent/")
		var result any
		a.expire()
		if r.Method == http.MethodGet {
			result, status = a.read(path)
		} else {
			status = a.write(path, body.Registration, body.Status)
		}
		text, _ = json.Marshal(result) // the results always marshal
	})
	w.WriteHeader(status)
	w.Write(text)
}

func (a *Agent) read(path string) (result any, status int) {
	seesNodes := a.acl < NoNodes
	switch {
	case path == "checks":
		checks := maps.Clone(a.checks)
		maps.DeleteFunc(checks, func(_ string, c consulclient.Check) bool {
			return a.acl == DenyAll || a.emptyLists > 0 || c.ServiceID == "" && !seesNodes
		})
		a.emptyLists--
		return checks, http.StatusOK
	case path == "services" && a.acl == DenyAll:
		return struct{}{}, http.StatusOK
	case path == "services":
		return a.services, http.StatusOK
	case path == "members" && !seesNodes:
		return []any{}, http.StatusOK
	case path == "members":
		return []any{map[string]string{"Name": a.name}}, http.StatusOK
	case a.acl == DenyAll:
		return "Permission denied", http.StatusForbidden
	case path == "self":
		var self consulclient.Agent
		self.Config.NodeName, self.Config.Datacenter, self.Member.Addr = a.name, "dc1", a.address
		self.DebugConfig.DNSDomain, self.DebugConfig.DNSOnlyPassing = "consul.", new(false)
		return self, http.StatusOK
	}
	return nil, http.StatusNotFound
}

func (a *Agent) write(path string, r consulclient.Registration, status client.CheckStatus) int {
	const ttl = 30 * time.Second
	if a.acl != AllowAll {
		return http.StatusForbidden
	}
	a.writes++
	if id, ok := strings.CutPrefix(path, "service/deregister/"); ok {
		a.deregister(id)
		return http.StatusOK
	}
	checkID := strings.TrimPrefix(path, "check/update/")
	if path == "service/register" {
		r.Service.Service, checkID, status = r.Name, r.Check.CheckID, r.Check.Status
		a.services[r.ID], a.checks[checkID] = r.Service, consulclient.Check{CheckID: checkID, ServiceID: r.ID}
	}
	c, ok := a.checks[checkID]
	if !ok {
		return http.StatusNotFound
	}
	c.Status = status
	a.checks[checkID], a.expires[checkID] = c, time.Now().Add(ttl)
	return http.StatusOK
}
