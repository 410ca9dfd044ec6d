// Package trust is part of meshkv's engine; applications use packages node and client.
//
// It implements authentication and authorization for a secured cluster.
//
// The servers hold the cluster's certificate authority (CA), an [Authority]. It signs
// X.509 node certificates and short records. Every node verifies both locally, without
// a quorum or a network connection.
//
//   - An [ID] is the identity in a node certificate: cluster, kind, name, and the
//     revocation count of that name.
//   - An [Identity] is a node's own private key and certificate chain.
//   - A [JoinToken] lets a machine enroll as a node. An [AccessToken] authenticates a
//     client.
//   - A [Grant] gives a client one permission on a key prefix.
//   - A [Record] is a statement signed by the CA, such as a revocation, a client's
//     permissions or a packet secret. A [Store] holds the current records. It is a
//     CRDT: stores that have merged the same records are equal.
//   - [Packets] encrypts UDP traffic between nodes, with a key derived from the
//     records.
//   - A [Peer] is the authenticated remote end of a TLS connection. The TLS
//     configurations are in tls.go.
//
// The package does no I/O, starts no goroutines, and takes the time as an argument.
// Randomness always comes from the system: the standard library's key
// generation and signing ignore a caller's source, and accepting one would only add
// risk. A Store needs external locking, Packets is safe for concurrent use, and the
// other types are not modified after creation.
//
// Decoders reject unknown fields and non-canonical encodings, because an older version
// that skipped a restriction would grant access.
//
// All cryptography, chain verification and ASN.1 parsing come from the standard
// library.
package trust
