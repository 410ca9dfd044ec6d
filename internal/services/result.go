package services

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/memo"
)

// A result is the immutable answer for one topic at one index.
type result struct {
	client.ServiceResult

	summariesOnce sync.Once
	summaries     client.ServiceResult
	snapshotOnce  sync.Once
	snapshot      *Snapshot
}

// summarized returns the summaries of the result's instances.
func (r *result) summarized() client.ServiceResult {
	r.summariesOnce.Do(func() {
		r.summaries = client.ServiceResult{Index: r.Index, Services: summarize(r.Instances), Encodings: new(memo.Cache)}
	})
	return r.summaries
}

// indexed returns the result with indexes for lookups.
func (r *result) indexed() *Snapshot {
	r.snapshotOnce.Do(func() { r.snapshot = NewSnapshot(r.ServiceResult) })
	return r.snapshot
}

// resultOf returns the result of a topic, and builds it if necessary. The caller holds v.mu
// for writing.
func (v *view) resultOf(id topicID) *result {
	t := v.topic(id)
	if t.result != nil {
		return t.result
	}
	r := &result{ServiceResult: client.ServiceResult{Index: t.index, Encodings: new(memo.Cache)}}
	switch id.kind {
	case serviceKind:
		r.Instances = v.instancesOf(id.name)
	case nodeKind:
		r.Nodes, r.Instances = v.nodeAndInstances(id.name)
	case allKind:
		r.Nodes, r.Instances = v.resultOf(topicID{kind: nodesKind}).Nodes, make([]client.ServiceInstance, 0, len(v.records))
		for _, name := range sortedKeys(v.byService) {
			r.Instances = append(r.Instances, v.resultOf(topicID{serviceKind, name}).Instances...)
		}
	case namesKind:
		for _, name := range sortedKeys(v.names) {
			r.Services = append(r.Services, v.names[name])
		}
	case nodesKind:
		for _, name := range sortedKeys(v.nodes) {
			r.Nodes = append(r.Nodes, v.nodes[name].reported)
		}
	}
	t.result = r
	return r
}

// instancesOf returns the instances of a service whose nodes are not gone.
//
// While this node is cut off, it presumes that an unreachable instance is alive, or its
// load balancer would be left without targets. The exception is an instance that a passing
// instance at this node can replace in every query, because it has all of its tags.
func (v *view) instancesOf(service string) []client.ServiceInstance {
	records := v.byService[service]
	instances := make([]client.ServiceInstance, 0, len(records))
	var replacements []client.ServiceInstance
	for _, r := range records {
		if n := v.nodes[r.Node]; n != nil {
			i := r.instance(&n.reported)
			if n.returnedAs != "" && r.Inc != "" && r.Inc != n.returnedAs {
				i = r.instance(&n.asFailed)
			}
			if instances = append(instances, i); !v.liveness.synced && r.Node == v.self && i.Status == client.CheckPassing {
				replacements = append(replacements, i)
			}
		}
	}
	for k := range instances {
		i := &instances[k]
		replaces := func(local client.ServiceInstance) bool { return local.HasTags(i.Service.Tags...) }
		if n := v.nodes[i.Node.Name]; n.verdict.presumedAlive() && slices.ContainsFunc(replacements, replaces) {
			i.Node, i.Status = n.asFailed, client.CheckCritical
		}
	}
	slices.SortFunc(instances, func(a, b client.ServiceInstance) int {
		return cmp.Or(strings.Compare(a.Node.Name, b.Node.Name), strings.Compare(a.Service.ID, b.Service.ID))
	})
	return instances
}

// nodeAndInstances returns the node with the given lower-case name, if any, and its instances.
func (v *view) nodeAndInstances(name string) (nodes []client.ServiceNode, instances []client.ServiceInstance) {
	n := v.nodes[v.spelling[name]]
	if n == nil {
		return nil, nil
	}
	services := make(map[string]bool)
	for _, r := range v.byNode[name] {
		if r.Service.Name != "" {
			services[strings.ToLower(r.Service.Name)] = true
		}
	}
	for _, service := range sortedKeys(services) {
		for _, i := range v.resultOf(topicID{serviceKind, service}).Instances {
			if i.Node.Name == n.reported.Name {
				instances = append(instances, i)
			}
		}
	}
	return []client.ServiceNode{n.reported}, instances
}

// summarize describes each service among instances, which are sorted by service.
func summarize(instances []client.ServiceInstance) (all []client.ServiceSummary) {
	for k := range instances {
		i := &instances[k]
		if len(all) == 0 || !strings.EqualFold(all[len(all)-1].Name, i.Service.Name) {
			all = append(all, client.ServiceSummary{Tags: []string{}})
		}
		s := &all[len(all)-1]
		s.Name, s.Tags = max(s.Name, i.Service.Name), append(s.Tags, i.Service.Tags...)
		switch i.Status {
		case client.CheckPassing:
			s.Passing++
		case client.CheckWarning:
			s.Warning++
		default:
			s.Critical++
		}
	}
	for k := range all {
		slices.Sort(all[k].Tags)
		all[k].Tags = slices.Compact(all[k].Tags)
	}
	return all
}

// matches reports whether q selects i, apart from the service's name.
func matches(q *client.ServiceQuery, i *client.ServiceInstance) bool {
	return (q.Node == "" || strings.EqualFold(q.Node, i.Node.Name)) &&
		(len(q.Status) == 0 || slices.Contains(q.Status, i.Status)) &&
		(q.Address == "" || strings.EqualFold(q.Address, i.Host())) &&
		i.HasTags(q.Tags...)
}

// canonicalHost returns an IP address in the form in which the catalog stores it, and a
// host name unchanged.
func canonicalHost(host string) string {
	if ip, err := netip.ParseAddr(host); err == nil {
		return ip.Unmap().String()
	}
	return host
}

// filter returns the elements of all that keep accepts. It does not modify all.
func filter[T any](all []T, keep func(*T) bool) (kept []T) {
	for i := range all {
		if keep(&all[i]) {
			kept = append(kept, all[i])
		}
	}
	return kept
}
