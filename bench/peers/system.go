package main

import (
	"time"
)

// A system describes one of the compared systems.
type system struct {
	name         string
	module       string        // directory of its Go module, relative to bench/
	pkg          string        // its main package
	config       string        // description of its settings, for the report
	stateful     bool          // it stores state that a new node can fetch
	lossyWatch   bool          // its watch drops events under load, so large key sets are counted in its store
	putInterval  time.Duration // between the puts of the propagation scenario
	burstTimeout time.Duration // timeout for a burst to propagate
}

// systems lists the compared systems, meshkv first.
var systems = []system{
	{
		name: "meshkv", module: ".", pkg: "./meshkv", stateful: true, putInterval: 50 * time.Millisecond, burstTimeout: time.Minute,
		config: "node.Config with Name, Bind, Join; HTTP off; in memory; everything else default",
	},
	{
		name: "NetworkDB", module: "rivals", pkg: "./networkdb", stateful: true, putInterval: time.Second, burstTimeout: 120 * time.Second,
		config: "libnetwork/networkdb v28.5.2, DefaultConfig with addresses; one network, one table; CreateEntry, Watch",
	},
	{
		name: "dskit", module: "dskit", pkg: "github.com/meshkv/meshkv/bench/dskit", stateful: true, lossyWatch: true, putInterval: 700 * time.Millisecond, burstTimeout: 120 * time.Second,
		config: "dskit kv/memberlist v0.0.0-20260703122047 with the memberlist fork that its go.mod names, defaults of its flags; one value a key; CAS, WatchPrefix",
	},
	{
		name: "serf", module: "rivals", pkg: "./serf", putInterval: 700 * time.Millisecond, burstTimeout: 60 * time.Second,
		config: "serf v0.11.0, DefaultConfig (LAN); a put is a user event, not coalesced; no state",
	},
}
