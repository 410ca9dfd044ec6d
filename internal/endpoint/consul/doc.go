// Package consul serves Consul's HTTP API, so that Consul's clients work with meshkv.
//
// The agent, catalog and health routes translate into calls on the service catalog, and
// need no servers. The KV, session and transaction routes translate into calls on one
// strong keyspace, except for the prefixes that are mounted from eventual keyspaces; see
// docs/design/consul-prefix.md. A [Server] makes these calls with the permissions of the
// client that sent the request. docs/reference/consul.md lists the routes and the differences from Consul.
//
// The package also reads service definition files in Consul's JSON format; see
// [ReadDefinitions].
package consul
