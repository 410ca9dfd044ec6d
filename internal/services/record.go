package services

import (
	"encoding/json"
	"strings"

	"github.com/meshkv/meshkv/client"
)

// nodeService takes the place of the service name in the key of a node's own checks. No
// service can have this name.
const nodeService = "_node"

// A record is the value of one key in client.ServicesKeyspace: an instance and the
// statuses of its checks. A record with an empty service holds the checks of its node,
// and the node's metadata in Service.Meta.
// It is stored as JSON, and readers ignore fields that they do not know.
type record struct {
	Node string `json:"node"`
	// NodeAddress is used only while the reader has not heard of the node as a member.
	NodeAddress string               `json:"node_address,omitempty"`
	Service     client.Service       `json:"service"` // without the definitions of its checks
	Checks      []client.CheckResult `json:"checks,omitempty"`
	Held        bool                 `json:"held,omitempty"`
	// Offered marks the instance of Catalog.Offer. Version 0.5 and earlier do not set it.
	Offered bool `json:"offered,omitempty"`
	// Inc is the incarnation with which the writer started. Version 0.3 does not set it.
	Inc string `json:"inc,omitempty"`
	indexes
}

// keyOf returns the key SERVICE/NODE/ID. Only the ID can contain slashes.
func keyOf(node string, s *client.Service) string {
	if s.Name == "" {
		return nodeService + "/" + node + "/"
	}
	return client.ServicePrefix(s.Name) + node + "/" + s.ID
}

// ownerOf returns the name of the node that writes key.
func ownerOf(key string) string {
	_, rest, _ := strings.Cut(key, "/")
	node, _, _ := strings.Cut(rest, "/")
	return node
}

// decodeRecord returns nil if value is not a record that belongs under key.
func decodeRecord(key string, value []byte) *record {
	r := new(record)
	if json.Unmarshal(value, r) != nil || r.Node == "" || keyOf(r.Node, &r.Service) != key {
		return nil
	}
	if r.Checks == nil {
		r.Checks = []client.CheckResult{}
	}
	if r.Created == 0 && r.Service.Name != "" {
		r.indexes = legacyIndexes(value)
	}
	return r
}

// worst returns the worst of status and the statuses of checks. A status that this
// version does not know counts as critical.
func worst(status client.CheckStatus, checks []client.CheckResult) client.CheckStatus {
	for i := range checks {
		switch s := checks[i].Status; {
		case s == client.CheckPassing:
		case s != client.CheckWarning:
			return client.CheckCritical
		case status == client.CheckPassing:
			status = s
		}
	}
	return status
}

// instance returns the instance that r describes, running on the given node.
func (r *record) instance(node *client.ServiceNode) client.ServiceInstance {
	return client.ServiceInstance{
		Service: r.Service, Node: *node, Checks: r.Checks, Status: worst(node.Status, r.Checks), Held: r.Held,
		CreateIndex: r.Created, ModifyIndex: r.Modified, HealthIndex: r.Changed,
	}
}
