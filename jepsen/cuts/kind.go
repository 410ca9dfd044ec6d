//go:build linux

package cuts

// A Kind is a template for a fault. [Kind.Between] applies it to two groups of ports,
// called sides.
type Kind struct {
	Name  string
	About string // one-line description
	One   bool   // the first side is a single node rather than a minority
	// Pairs returns the affected port pairs, given two non-empty sides.
	Pairs   func(a, b []string) []Pair
	Match   string
	Percent int
	Do      Action
	Nodes   int // minimum cluster size; 0 means 2
}

// Between returns a fault of this kind between sides a and b.
func (k Kind) Between(a, b []string) Fault {
	return Fault{Name: k.Name, Pairs: k.Pairs(a, b), Match: k.Match, Percent: k.Percent, Do: k.Do}
}

// Minority returns the size of the first side in a cluster of n nodes.
func (k Kind) Minority(n int) int {
	if k.One {
		return 1
	}
	return n / 2
}

// Selects evaluates k.Match without nftables, for a UDP packet or a TCP write of the given size.
func (k Kind) Selects(isUDP bool, size int) bool {
	switch k.Match {
	case udp:
		return isUDP
	case tcp, established:
		return !isUDP
	case oversized:
		return size > 150
	}
	return true
}

const (
	udp = "ip protocol udp"
	tcp = "ip protocol tcp"
	// Real MTU black holes start near 1,400 bytes, but test clients write small values,
	// so the threshold is lower.
	oversized = "meta length > 150"
	// Match only segments of established connections, because TCP ignores an RST
	// without a valid sequence number.
	established = "tcp flags & (syn | rst | ack) == ack"
)

// Kinds returns all predefined kinds of fault.
func Kinds() []Kind {
	return []Kind{
		{Name: "split", About: "a majority and a minority cannot reach each other", Pairs: BothWays},
		{Name: "ring", About: "each node reaches a different majority", Pairs: Ring, Nodes: 4},
		{Name: "bridge", About: "two sides reach each other only through one node", Pairs: Bridge, Nodes: 3},
		{Name: "seed-only", About: "one node reaches only one other node", One: true, Pairs: Bridge, Nodes: 3},
		{Name: "cut", About: "one node is cut off from all others", One: true, Pairs: BothWays},
		{Name: "one-way-pair", About: "frames from one node to another are dropped", Pairs: OnePair},
		{Name: "one-way-halves", About: "frames from a minority to the majority are dropped", Pairs: Across},
		{Name: "one-mute", About: "all frames from one node are dropped", One: true, Pairs: Across},
		{Name: "one-deaf", About: "all frames to one node are dropped", One: true, Pairs: Back},
		{Name: "loss-10", About: "10 % of all frames are lost", Pairs: EveryPair, Percent: 10},
		{Name: "loss-30", About: "30 % of all frames are lost", Pairs: EveryPair, Percent: 30},
		{Name: "no-udp", About: "all UDP is dropped", Pairs: EveryPair, Match: udp},
		{Name: "no-udp-one", About: "UDP between one node and the rest is dropped", One: true, Pairs: BothWays, Match: udp},
		{Name: "no-tcp", About: "TCP between two sides is dropped", Pairs: BothWays, Match: tcp},
		{Name: "no-tcp-pair", About: "TCP between two nodes is dropped", Pairs: OnePairBothWays, Match: tcp},
		{Name: "no-tcp-one", About: "TCP between one node and the rest is dropped", One: true, Pairs: BothWays, Match: tcp},
		{Name: "black-hole", About: "packets of more than 150 bytes between two sides are dropped", Pairs: BothWays, Match: oversized},
		{Name: "reset-storm", About: "2 % of all TCP segments reset their connection", Pairs: EveryPair, Match: established, Percent: 2, Do: Reset},
		{Name: "repeat-30", About: "30 % of all frames arrive twice", Pairs: EveryPair, Percent: 30, Do: Repeat},
	}
}

// KindOf returns the kind with the given name, and whether it exists.
func KindOf(name string) (Kind, bool) {
	for _, k := range Kinds() {
		if k.Name == name {
			return k, true
		}
	}
	return Kind{}, false
}
