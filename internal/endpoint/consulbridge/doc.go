// Package consulbridge connects a node to the Consul agent on the same host, so that both systems list the
// same instances during a migration. It uses only that agent's local API, which needs no servers.
//
// A [Follower] publishes Consul's services as the node's, and an [Exporter] registers *copies* of the node's
// other services at Consul. Each ignores what the other has created. docs/design/consul.md has the reasons.
package consulbridge
