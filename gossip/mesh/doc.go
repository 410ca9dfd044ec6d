// Package mesh is part of meshkv's engine; applications use packages node and client.
//
// It provides cluster membership, failure detection, and connections between nodes.
//
// Membership is SWIM (Das et al. 2002) with the Lifeguard extensions, as implemented by
// serf and memberlist. Their traffic and this package's own share one port, and are
// demultiplexed by the first byte of each UDP packet or TCP stream. A stock serf node
// can be a member, but it has no incarnation tag and gets no [Link].
//
// The main type is [Mesh]. A [Link] is the single TCP connection between two nodes.
// Either side may dial; if both do, the connection dialed by the node with the lower
// name wins. A link starts with an exchange of hello messages (cluster, name,
// incarnation, address) and then carries checksummed frames, whose payloads are opaque
// to this package. API and Raft traffic use separate connections to the same port
// ([Mesh.DialAPI], [Mesh.DialServer]).
//
// A member that cannot be dialed, such as one behind NAT, receives membership packets
// over its links, and opens connections itself when a peer requests one (a reverse
// dial). If neither side can be dialed, a third member relays the connection. A node
// that reaches only some members works through gateways, which reach the rest.
//
// # Guarantees
//
//   - With the default [Timings], a crashed node is reported as failed within about 5 s
//     in clusters of up to 10 nodes, and 7 s with 100 nodes. Nodes that are short of CPU
//     time take longer.
//   - Failed members and seeds are redialed at least every 2 s, and reaped members less
//     often. In large clusters each node dials less often, which bounds the total rate.
//     The first successful dial merges the two member lists, so a partition of any
//     length heals by itself.
//   - Two nodes have a link if either wants one ([Mesh.Want]), up to MaxLinks. A
//     missing link makes a member suspect only if that link is wanted.
//   - A member whose link carries traffic is not reported as failed, regardless of
//     SWIM.
//   - [Mesh.Events] always delivers the latest state of each member that changed, but
//     may skip intermediate states.
//   - A restarted process, at the same or another address, is reported with its new
//     incarnation as soon as it has a link, even before the old process is declared
//     failed. That link stays open until serf also knows the new process.
//   - When Run returns, all goroutines of this package have exited.
//
// # Structure and concurrency
//
// Internal packages own the state. Package swim runs serf, and alone knows the
// libraries. Package liveness judges a member from the evidence, and has the rules that
// depart from SWIM. Package paths has one record per peer, from which it chooses a route
// and derives a [Path]. swim_host.go and routes.go connect them to this package.
//
// Packages relays and gateways choose the members that pass on this node's traffic, and
// package detour carries the streams. relay.go, gateway_search.go, gateway.go and
// rendezvous.go connect them to this package.
//
// The roster holds the members, and decides whom to dial and which of two links to keep.
// It uses no sockets and takes the time as an argument. Mesh drives the roster under one
// mutex, so the methods of Mesh are safe for concurrent use.
package mesh
