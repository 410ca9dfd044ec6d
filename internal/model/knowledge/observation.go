package knowledge

// An Observation is what the driver sees of one replica and its node at one moment.
type Observation struct {
	Links
	// Members is how far the node can rely on its member list.
	Members Members
	// Sole is true if the node is its cluster's only member.
	Sole bool
	// Last is true if the node's seeds show that no other member is running. Unlike Sole, it is
	// no evidence that the node has the cluster's history.
	Last bool
	// Filled is true if a mirror has received the state of its strong keyspace.
	Filled bool
	// Census counts the keyspace's other replicas. Its cost grows with the cluster, so a
	// [Replica] calls it only when the links alone decide nothing.
	Census func() Census
}

// Members is how far a node can rely on its member list.
type Members uint8

const (
	// Unreachable means that the node is not in contact with its cluster. The [State] of a
	// replica then changes only by [Replica.Reset].
	Unreachable Members = iota
	// Arriving means that the node cannot tell yet which members are alive.
	Arriving
	// Known means that a member that is not listed as alive has failed or left.
	Known
)

// Links summarizes anti-entropy with the linked peers. Each replica describes itself to its peers
// as joining, stale, unverified or none of these, according to its [Status].
type Links struct {
	Count int // the linked peers that replicate the keyspace

	// The replica has received everything from a peer that was:
	Matched  bool // in any state
	CaughtUp bool // not joining
	Current  bool // neither joining nor stale, since the replica itself last became stale
	Verified bool // like Current, and verified too

	// The replica has the data of all linked peers, if any, and each of them is:
	Stalled   bool // joining
	Exhausted bool // joining or stale
	Pooled    bool // joining, stale or unverified

	HasSource bool // some linked peer is not joining
}

// A Census describes the other replicas of a keyspace.
type Census struct {
	Complete bool     // the node knows which nodes hold the keyspace
	Linked   int      // replicate with this node
	Unlinked []string // are alive, but do not replicate with this node
	Failed   []string

	NodeLinked bool // the node has a link to any other node
	// New is true if the keyspace was created while this node was there to replicate it, so that
	// no replica has data from before this one.
	New bool
	// SeedPending is true if a seed of this node, which may be an unknown replica, has not answered.
	SeedPending bool
	// Seeking is true if a live member, or this node, is new and has yet to reach one of its
	// seeds. The rest of the cluster may be behind that seed.
	Seeking bool
}
