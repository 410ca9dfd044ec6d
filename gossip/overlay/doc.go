// Package overlay is part of meshkv's engine; applications use packages node and client.
//
// It computes the gossip topology of a keyspace: which members are
// neighbors, meaning that they keep a link open and push writes (ops) to each other. It
// is deterministic and does no I/O. An [Overlay] or [Zones] may be read concurrently,
// but not during [Zones.Add].
//
// Up to 17 members form a full mesh. A larger [Overlay] arranges its members on four
// rings, each ordered by a different hash of their names. A member's neighbors are its
// predecessor and successor on each ring, so there are at most 8, the relation is
// symmetric, and any one ring keeps all members connected. Two of the rings keep the
// members of a zone adjacent. About half of the links thus stay within a zone, and an
// op that reaches one member of a zone can reach all of them without leaving it. See
// Law and Siu 2003, "Distributed Construction of Random Expander Networks".
//
// The rings depend only on names and zones. Nodes with the same member list compute the
// same rings, keyspaces with the same members share the same links, and a member that
// joins or leaves changes the neighbors of at most 8 others.
//
// [Zones] is a two-level topology for members in several zones. Each zone has its own
// [Overlay], and a further one connects the zones. In each zone, a hash selects three
// gateway members. Between two neighboring zones, the first gateways form the bridge
// that carries ops, and the second and third form reserve links. An op therefore enters
// each zone once, however many members the zone has. Members without a zone form a zone
// of their own. If every zone has only one member, zones are ignored, because bridges
// would save nothing.
//
// Two alternatives were rejected. With a single [Overlay] in which all four rings are
// ordered by zone, an op crossed between zones 6 to 8 times at 30 to 100 nodes. With
// different gateways for each pair of zones, an op enters a zone at two members, and
// each of them treats the other's copy as the duplicate.
package overlay
