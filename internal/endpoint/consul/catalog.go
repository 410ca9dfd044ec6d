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
}

func (s *selection) hasNode(n *client.ServiceNode) bool {
	for _, pair := range s.nodeMeta {
		key, want, _ := strings.Cut(pair, ":")
		if value, ok := nodeMeta(n.Zone)[key]; !ok || value != want {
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

// apply returns the selected part of a result.
func (s *selection) apply(res client.ServiceResult) client.ServiceResult {
	if len(s.tags) == 0 && len(s.nodeMeta) == 0 && !s.passing {
		return res
	}
	res.Instances, res.Nodes = keep(res.Instances, s.hasInstance), keep(res.Nodes, s.hasNode)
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

// A catalogQuery describes how a route reads the catalog.
type catalogQuery struct {
	read      func(client.ServiceCatalog, context.Context, *client.ServiceQuery) (client.ServiceResult, error)
	service   string
	node      string
	selection selection
	// convert returns the JSON value for the selected part of the result. It runs only
	// once for all requests with the same path and selection that receive one result.
	convert func(client.ServiceResult) any
}

// queryCatalog executes q, as a blocking query if the request is one.
func (r *request) queryCatalog(q catalogQuery) (any, error) {
	res, err := q.read(r.services(), r.ctx, &client.ServiceQuery{Service: q.service, Node: q.node, Index: r.index, Wait: r.wait})
	if err != nil {
		return nil, err
	}
	q.selection.nodeMeta = r.params["node-meta"]
	key := fmt.Sprintf("consul %q %q %q %t", r.http.URL.Path, q.selection.tags, q.selection.nodeMeta, q.selection.passing)
	body, err := res.Encodings.Get(key, func() ([]byte, error) { return json.Marshal(q.convert(q.selection.apply(res))) })
	r.setQueryHeaders(res.Index, true, 0)
	return reply{contentType: typeJSON, body: body}, err
}

// tags returns the request's tag parameters, without empty ones.
func (r *request) tags() []string {
	return keep(r.params["tag"], func(tag *string) bool { return *tag != "" })
}

func healthOfService(r *request) (any, error) {
	passing, err := r.boolParam("passing")
	if err != nil {
		return nil, err
	}
	return r.queryCatalog(catalogQuery{
		read: client.ServiceCatalog.Instances, service: r.arg, selection: selection{tags: r.tags(), passing: passing},
		convert: func(res client.ServiceResult) any { return convertAll(res.Instances, r.healthJSON) },
	})
}

func listInstances(r *request) (any, error) {
	return r.queryCatalog(catalogQuery{
		read: client.ServiceCatalog.Instances, service: r.arg, selection: selection{tags: r.tags()},
		convert: func(res client.ServiceResult) any { return convertAll(res.Instances, r.instanceJSON) },
	})
}

func checksOfService(r *request) (any, error) {
	return r.queryCatalog(catalogQuery{
		read: client.ServiceCatalog.Instances, service: r.arg,
		convert: func(res client.ServiceResult) any { return allChecks(res) },
	})
}

func checksOfNode(r *request) (any, error) {
	return r.queryCatalog(catalogQuery{
		read: client.ServiceCatalog.Instances, node: r.arg,
		convert: func(res client.ServiceResult) any { return allChecks(res) },
	})
}

func checksInState(r *request) (any, error) {
	state := client.CheckStatus(r.arg)
	if !slices.Contains([]client.CheckStatus{"any", client.CheckPassing, client.CheckWarning, client.CheckCritical}, state) {
		return nil, badRequestf("unknown state %.40q: use any, passing, warning or critical", state)
	}
	return r.queryCatalog(catalogQuery{
		read: client.ServiceCatalog.Instances,
		convert: func(res client.ServiceResult) any {
			return keep(allChecks(res), func(c *checkJSON) bool { return state == "any" || c.Status == state })
		},
	})
}

func listServices(r *request) (any, error) {
	if r.params.Has("node-meta") { // the list of names does not say where services run
		return r.queryCatalog(catalogQuery{read: client.ServiceCatalog.Instances, convert: tagsOfInstances})
	}
	return r.queryCatalog(catalogQuery{
		read: client.ServiceCatalog.Names,
		convert: func(res client.ServiceResult) any {
			tags := make(map[string][]string, len(res.Services))
			for _, s := range res.Services {
				tags[s.Name] = orEmpty(s.Tags)
			}
			return tags
		},
	})
}

// tagsOfInstances returns the sorted tags of each service in a list of instances.
func tagsOfInstances(res client.ServiceResult) any {
	tags := make(map[string][]string)
	for i := range res.Instances {
		s := &res.Instances[i].Service
		tags[s.Name] = append(tags[s.Name], s.Tags...)
	}
	for name, all := range tags {
		slices.Sort(all)
		tags[name] = orEmpty(slices.Compact(all))
	}
	return tags
}

func listNodes(r *request) (any, error) {
	return r.queryCatalog(catalogQuery{
		read:    client.ServiceCatalog.Nodes,
		convert: func(res client.ServiceResult) any { return convertAll(res.Nodes, r.nodeJSON) },
	})
}

func describeNode(r *request) (any, error) {
	return r.queryCatalog(catalogQuery{
		read: client.ServiceCatalog.Instances, node: r.arg,
		convert: func(res client.ServiceResult) any {
			if len(res.Nodes) == 0 {
				return nil
			}
			return struct {
				Node     nodeJSON
				Services map[string]serviceJSON
			}{r.nodeJSON(&res.Nodes[0]), servicesByID(res.Instances)}
		},
	})
}
