package consul

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/client"
)

// This file serves the catalog and health routes from the node's own replica of the
// service catalog, whatever consistency the client asks for.

// A selection holds the parameters that select instances and nodes.
type selection struct {
	tags     []string // an instance must have all of them, in any case
	nodeMeta []string // KEY:VALUE pairs that a node must have
	passing  bool     // all checks of an instance and its node must be passing
	near     origin
}

// An origin is the node that ?near names. The zero value leaves results in their order.
type origin struct{ node, zone string }

// distance ranks a node: 0 for the origin itself, 1 for a node in its zone, and 2 for others.
func (o origin) distance(n *client.ServiceNode) int {
	switch {
	case n.Name == o.node:
		return 0
	case n.Zone == o.zone && o.zone != "":
		return 1
	}
	return 2
}

// origin looks up the node that ?near names. As in Consul, an unknown node has no effect.
func (r *request) origin() (origin, error) {
	name := r.params.Get("near")
	switch name {
	case "":
		return origin{}, nil
	case "_agent":
		name = r.server.node.Name()
	}
	res, err := r.services().Nodes(r.ctx, nil)
	for i := range res.Nodes {
		if n := &res.Nodes[i]; strings.EqualFold(n.Name, name) {
			return origin{n.Name, n.Zone}, nil
		}
	}
	return origin{}, err
}

func (s *selection) hasNode(n *client.ServiceNode) bool {
	for _, pair := range s.nodeMeta {
		key, want, _ := strings.Cut(pair, ":")
		if value, ok := nodeMeta(n.Zone, n.Meta)[key]; !ok || value != want {
			return false
		}
	}
	return true
}

func (s *selection) hasInstance(in *client.ServiceInstance) bool {
	for _, want := range s.tags {
		if !slices.ContainsFunc(in.Service.Tags, func(tag string) bool { return strings.EqualFold(tag, want) }) {
			return false
		}
	}
	return (!s.passing || in.Status == client.CheckPassing) && s.hasNode(&in.Node)
}

// apply returns the selected part of a result, nearest first.
func (s *selection) apply(res client.ServiceResult) client.ServiceResult {
	if len(s.tags) == 0 && len(s.nodeMeta) == 0 && !s.passing && s.near.node == "" {
		return res
	}
	res.Instances, res.Nodes = keep(res.Instances, s.hasInstance), keep(res.Nodes, s.hasNode)
	if s.near.node != "" {
		slices.SortStableFunc(res.Instances, func(a, b client.ServiceInstance) int { return s.near.distance(&a.Node) - s.near.distance(&b.Node) })
		slices.SortStableFunc(res.Nodes, func(a, b client.ServiceNode) int { return s.near.distance(&a) - s.near.distance(&b) })
	}
	return res
}

// keep returns the items that match, without modifying the shared input.
func keep[T any](items []T, match func(*T) bool) []T {
	kept := make([]T, 0, len(items))
	for i := range items {
		if match(&items[i]) {
			kept = append(kept, items[i])
		}
	}
	return kept
}

// A catalogQuery describes how a route reads the catalog. T is the type to which ?filter applies.
//
// items and body run only once for all requests with the same path and parameters that
// receive one result.
type catalogQuery[T any] struct {
	read      func(client.ServiceCatalog, context.Context, *client.ServiceQuery) (client.ServiceResult, error)
	service   string
	node      string
	selection selection
	// items converts the selected part of the result.
	items func(client.ServiceResult) []T
	// body returns the JSON value for the items that pass the filter. If it is nil, the value
	// is their list.
	body func(client.ServiceResult, []T) any
}

// run executes q, as a blocking query if the request is one.
func (q catalogQuery[T]) run(r *request) (any, error) {
	f, err := parseFilter[T](r)
	if err != nil {
		return nil, err
	}
	res, err := q.read(r.services(), r.ctx, &client.ServiceQuery{Service: q.service, Node: q.node, Index: r.index, Wait: r.wait})
	if err != nil {
		return nil, err
	}
	s := &q.selection
	s.nodeMeta = r.params["node-meta"]
	if s.near, err = r.origin(); err != nil {
		return nil, err
	}
	key := fmt.Sprintf("consul %q %q %q %t %q %q", r.http.URL.Path, s.tags, s.nodeMeta, s.passing, s.near, f.text)
	body, err := res.Encodings.Get(key, func() ([]byte, error) {
		selected := s.apply(res)
		items, err := f.apply(q.items(selected))
		switch {
		case err != nil:
			return nil, err
		case q.body != nil:
			return json.Marshal(q.body(selected, items))
		}
		return json.Marshal(items)
	})
	r.setQueryHeaders(res.Index, true, 0)
	return reply{contentType: typeJSON, body: body}, err
}

// nonEmptyParams returns the values of a parameter, without empty ones.
func (r *request) nonEmptyParams(name string) []string {
	return keep(r.params[name], func(value *string) bool { return *value != "" })
}

func healthOfService(r *request) (any, error) {
	passing, err := r.boolParam("passing")
	if err != nil {
		return nil, err
	}
	return catalogQuery[healthJSON]{
		read: client.ServiceCatalog.Instances, service: r.arg, selection: selection{tags: r.nonEmptyParams("tag"), passing: passing},
		items: func(res client.ServiceResult) []healthJSON { return convertAll(res.Instances, r.healthJSON) },
	}.run(r)
}

func (r *request) instancesOf(res client.ServiceResult) []instanceJSON {
	return convertAll(res.Instances, r.instanceJSON)
}

func listInstances(r *request) (any, error) {
	return catalogQuery[instanceJSON]{
		read: client.ServiceCatalog.Instances, service: r.arg, selection: selection{tags: r.nonEmptyParams("tag")}, items: r.instancesOf,
	}.run(r)
}

func checksOfService(r *request) (any, error) {
	return catalogQuery[checkJSON]{read: client.ServiceCatalog.Instances, service: r.arg, items: allChecks}.run(r)
}

func checksOfNode(r *request) (any, error) {
	return catalogQuery[checkJSON]{read: client.ServiceCatalog.Instances, node: r.arg, items: allChecks}.run(r)
}

func checksInState(r *request) (any, error) {
	state := client.CheckStatus(r.arg)
	if !slices.Contains([]client.CheckStatus{"any", client.CheckPassing, client.CheckWarning, client.CheckCritical}, state) {
		return nil, badRequestf("unknown state %.40q: use any, passing, warning or critical", state)
	}
	return catalogQuery[checkJSON]{
		read: client.ServiceCatalog.Instances,
		items: func(res client.ServiceResult) []checkJSON {
			return keep(allChecks(res), func(c *checkJSON) bool { return state == "any" || c.Status == state })
		},
	}.run(r)
}

func listServices(r *request) (any, error) {
	if r.params.Has("node-meta") || r.params.Has("filter") { // the list of names says nothing about instances
		return catalogQuery[instanceJSON]{read: client.ServiceCatalog.Instances, items: r.instancesOf, body: tagsOfInstances}.run(r)
	}
	return catalogQuery[client.ServiceSummary]{
		read:  client.ServiceCatalog.Names,
		items: func(res client.ServiceResult) []client.ServiceSummary { return res.Services },
		body: func(_ client.ServiceResult, services []client.ServiceSummary) any {
			tags := make(map[string][]string, len(services))
			for _, s := range services {
				tags[s.Name] = orEmpty(s.Tags)
			}
			return tags
		},
	}.run(r)
}

// tagsOfInstances returns the sorted tags of each service in a list of instances.
func tagsOfInstances(_ client.ServiceResult, instances []instanceJSON) any {
	tags := make(map[string][]string)
	for i := range instances {
		in := &instances[i]
		tags[in.ServiceName] = append(tags[in.ServiceName], in.ServiceTags...)
	}
	for name, all := range tags {
		slices.Sort(all)
		tags[name] = orEmpty(slices.Compact(all))
	}
	return tags
}

func listNodes(r *request) (any, error) {
	return catalogQuery[nodeJSON]{
		read:  client.ServiceCatalog.Nodes,
		items: func(res client.ServiceResult) []nodeJSON { return convertAll(res.Nodes, r.nodeJSON) },
	}.run(r)
}

func describeNode(r *request) (any, error) {
	return r.queryNode(func(node *nodeJSON, services []serviceJSON) any {
		if node == nil {
			return nil
		}
		return map[string]any{"Node": node, "Services": servicesByID(services)}
	})
}

func listNodeServices(r *request) (any, error) {
	return r.queryNode(func(node *nodeJSON, services []serviceJSON) any {
		return map[string]any{"Node": node, "Services": services}
	})
}

// queryNode returns the node r.arg and its services in the given form. For an unknown node, the
// arguments of form are nil.
func (r *request) queryNode(form func(*nodeJSON, []serviceJSON) any) (any, error) {
	return catalogQuery[serviceJSON]{
		read: client.ServiceCatalog.Instances, node: r.arg, items: servicesOf,
		body: func(res client.ServiceResult, services []serviceJSON) any {
			if len(res.Nodes) == 0 {
				return form(nil, nil)
			}
			return form(new(r.nodeJSON(&res.Nodes[0])), services)
		},
	}.run(r)
}
