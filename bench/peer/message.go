package peer

// The operations of a Request.
const (
	OpStart    = "start"    // start Nodes
	OpPut      = "put"      // put Count keys at Node
	OpCount    = "count"    // count the keys with Prefix that each node has seen
	OpArrivals = "arrivals" // like OpCount, but also return each key's arrival time
	OpForget   = "forget"   // discard the recorded arrivals of keys with Prefix
	OpUsage    = "usage"    // return the resource usage of the process and its network namespace
	OpStats    = "stats"    // return the system's own counters for each node
)

// A NodeSpec describes a node to start.
type NodeSpec struct {
	Name string   `json:"name"`
	Addr string   `json:"addr"` // host:port, UDP and TCP
	Join []string `json:"join"`
	Keys int      `json:"keys,omitempty"` // expected number of keys, to presize the Recorder
}

// A Request is a command from the harness. Op determines which other fields apply.
type Request struct {
	Op     string     `json:"op"`
	Nodes  []NodeSpec `json:"nodes,omitempty"`
	Node   int        `json:"node,omitempty"` // index among the nodes of this process
	Prefix string     `json:"prefix,omitempty"`
	From   int        `json:"from,omitempty"` // number of the first key
	Count  int        `json:"count,omitempty"`
	Size   int        `json:"size,omitempty"` // size of each value, in bytes
	// Every is the interval between puts, in nanoseconds; 0 means as fast as possible.
	Every int64 `json:"every,omitempty"`
	GC    bool  `json:"gc,omitempty"` // collect garbage before OpUsage
}

// A Seen reports the keys with a given prefix that one node has seen. Last is the
// arrival time of the latest.
type Seen struct {
	Node     string           `json:"node"`
	Count    int              `json:"count"`
	Last     int64            `json:"last"`
	Arrivals map[string]int64 `json:"arrivals,omitempty"`
}

// Usage is the resource usage of the process. CPUNs and NetBytes are cumulative.
type Usage struct {
	CPUNs    int64 `json:"cpu_ns"`
	RSSBytes int64 `json:"rss_bytes"`
	Heap     int64 `json:"heap_bytes"` // allocated heap; only live objects if Request.GC was set
	NetBytes int64 `json:"net_bytes"`  // bytes received on the namespace's loopback interface, including headers
}

// A Reply answers one Request.
type Reply struct {
	Error string                      `json:"error,omitempty"`
	Seen  []Seen                      `json:"seen,omitempty"`
	Puts  map[string]int64            `json:"puts,omitempty"` // start time of each put, by key
	Took  int64                       `json:"took,omitempty"` // total duration of the puts, in nanoseconds
	Usage *Usage                      `json:"usage,omitempty"`
	Stats map[string]map[string]int64 `json:"stats,omitempty"`
}
