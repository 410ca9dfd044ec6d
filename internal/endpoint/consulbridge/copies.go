package consulbridge

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/consulbridge/consulclient"
)

const (
	// copyPrefix starts the ID of a copy. Consul has no conditional writes for services, so only an ID of
	// its own keeps the bridge from replacing or deregistering what an application has just registered.
	copyPrefix = "meshkv:"
	// CopyMark is the key in a copy's metadata whose value is a hash of the definition and the token.
	CopyMark = "meshkv_copy"

	// ExportOption is a key in an instance's metadata. With the value "false", the instance gets no copy.
	ExportOption = "meshkv_export"

	// A copy is critical copyTTL after its meshkv agent has stopped, and Consul removes it once it has been so for copyLifetime.
	copyTTL      = 30 * time.Second
	copyLifetime = time.Hour
)

// CopyID returns the ID of an instance's copy. It escapes slashes, because Consul redirects a path with "//" or "/../".
func CopyID(id string) string { return copyPrefix + slashEscaper.Replace(id) }

var slashEscaper = strings.NewReplacer("%", "%25", "/", "%2F")

// IsCopy reports whether an [Exporter] has registered s.
func IsCopy(s *consulclient.Service) bool {
	return strings.HasPrefix(s.ID, copyPrefix) && s.Meta[CopyMark] != ""
}

// IsExported reports whether an instance gets a copy. Each system has a service "consul" of its own.
func IsExported(in *client.ServiceInstance) bool {
	return !IsBridged(in) && !strings.EqualFold(in.Service.Name, "consul") && in.Service.Meta[ExportOption] != "false"
}

// copyOf returns the registration of an instance at Consul. Its mark depends on the token, because Consul's agent
// syncs a service with the token that has registered it, which a rotation deletes.
func copyOf(in *client.ServiceInstance, token string) consulclient.Registration {
	s := &in.Service
	r := consulclient.Registration{Name: s.Name, Service: consulclient.Service{
		ID: CopyID(s.ID), Tags: s.Tags, Address: in.Host(), Port: s.Port, Meta: make(map[string]string), Weights: s.Weights,
		TaggedAddresses: s.TaggedAddresses,
	}}
	maps.Copy(r.Meta, s.Meta)
	text, _ := json.Marshal(r) // a registration always marshals
	sum := sha256.Sum256(append(text, token...))
	r.Meta[CopyMark] = hex.EncodeToString(sum[:8])
	r.Check = consulclient.TTLCheck{
		CheckID: "service:" + r.ID, Name: "Health in meshkv", Status: in.Status, TTL: copyTTL.String(), DeregisterCriticalServiceAfter: copyLifetime.String(),
	}
	return r
}

// A copyPlan lists the writes that make Consul's copies match the node's instances.
type copyPlan struct {
	register, update []consulclient.Registration // update has the copies whose status differs
	current          []consulclient.Registration // these only need a heartbeat
	remove           []string                    // IDs
	conflicts        []string                    // how registrations at Consul contradict the node's
}

// planCopies compares the node's instances with a snapshot. An instance that is also registered at Consul gets no copy.
func planCopies(instances []client.ServiceInstance, s snapshot, token string) (p copyPlan) {
	wanted := make(map[string]bool)
	for i := range instances {
		in := &instances[i]
		if !IsExported(in) {
			continue
		}
		if twin, ok := s.services[in.Service.ID]; ok && strings.EqualFold(twin.Service, in.Service.Name) {
			if difference := s.difference(in, twin); difference != "" {
				p.conflicts = append(p.conflicts, fmt.Sprintf("%q %s", twin.ID, difference))
			}
			continue
		}
		r := copyOf(in, token)
		have, exists := s.services[r.ID]
		check, hasCheck := s.checks[r.Check.CheckID]
		if _, drained := s.checks["_service_maintenance:"+r.ID]; drained && in.Status != client.CheckCritical {
			p.conflicts = append(p.conflicts, fmt.Sprintf("%q is in maintenance only there", r.ID))
		}
		wanted[r.ID] = true
		switch {
		case exists && !IsCopy(&have):
			p.conflicts = append(p.conflicts, fmt.Sprintf("%q has the ID of a copy", r.ID))
		case !hasCheck || have.Meta[CopyMark] != r.Meta[CopyMark]:
			p.register = append(p.register, r)
		case check.Status != in.Status:
			p.update = append(p.update, r)
		default:
			p.current = append(p.current, r)
		}
	}
	for id, have := range s.services {
		if IsCopy(&have) && !wanted[id] {
			p.remove = append(p.remove, id)
		}
	}
	slices.Sort(p.remove)
	return p
}

// difference says how Consul's own registration of an instance differs from the node's, or returns "".
func (s snapshot) difference(in *client.ServiceInstance, twin consulclient.Service) string {
	critical := false
	for _, c := range s.checks {
		critical = critical || c.Status == client.CheckCritical && (c.ServiceID == twin.ID || c.ServiceID == "")
	}
	switch {
	case twin.Port != in.Service.Port || cmp.Or(twin.Address, in.Host()) != in.Host():
		return "has another address there"
	case critical && in.Status != client.CheckCritical:
		return "is critical only there"
	case !critical && in.Status == client.CheckCritical:
		return "is critical only in meshkv"
	}
	return ""
}
