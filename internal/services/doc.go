// Package services implements the service catalog: service discovery on an eventual
// keyspace, without servers. docs/design/services.md explains the design.
//
// A [Catalog] has two halves:
//
//   - The registry is the source of truth for the node's own services. It keeps their
//     definitions on disk, runs their checks, and makes the node's keys in
//     client.ServicesKeyspace equal to its list. Each key has only this one writer.
//   - The view is the decoded content of the whole keyspace, combined with membership.
//     It answers queries, and is not built until the first one arrives.
//
// The package knows no clients. The API's guard checks their permissions, and filters the
// results of their queries.
package services
