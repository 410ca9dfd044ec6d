// Package node runs a meshkv node inside a Go program. The node is a full cluster member,
// like "meshkv agent", and serves reads of its eventual keyspaces from the program's memory.
// To connect to a node in another process instead, use [client.Dial]. The guide is in
// [github.com/meshkv/meshkv].
//
//	cfg := node.Config{Name: "host-1", DataDir: "/var/lib/app/meshkv"}
//	err := node.Run(ctx, cfg, func(ctx context.Context, n *node.Node) error {
//		peers, err := n.Keyspace(ctx, "peers")
//		...
//	})
//
// [Run] stops the node when the function returns. [Start] and [Node.Stop] are the separate steps.
//
// A [Node] implements [client.Cluster], so package client documents how to read, write and
// watch keys. [Node.Backup] and [Node.Restore] save and restore the data.
//
// # Forming a cluster
//
// Nodes discover each other with the SWIM gossip protocol, starting from the addresses in
// [Config.Join] or from [Config.Seeds]. [Start] does not wait for them: the node accepts writes at once, and merges
// them with the cluster's data later. [Node.WaitReady] blocks until the initial sync is done.
//
// By default a node listens only on loopback. To span hosts, create a secured cluster with
// [Config.Init] on the first node, and pass the result of [Node.JoinToken] in Config.Join on
// the others. On a trusted network, [Config.Insecure] is the alternative.
//
// # Servers
//
// Eventual keyspaces are CRDTs, and work on any node. Strong keyspaces, and with them locks,
// elections and transactions, are replicated with Raft among the nodes that set
// [Config.Server]. A new cluster also needs [Config.BootstrapServers], unless it was created
// with Init. Any node can then call [Node.CreateKeyspace] and [Node.Strong].
//
// Identical replicas need no names in advance. They form a secured cluster from one CA file in
// [Config.Authority], one DNS name in Config.Join, and [Config.BootstrapExpect].
//
// # Stopping
//
// [Node.Stop] shuts down a node that will return, and [Node.Leave] removes it from the cluster
// permanently. A node stops by itself after a fatal error, such as a failed disk, so
// applications that do not use Run should wait on [Node.Done] and check [Node.Err].
//
// # Other methods
//
// [Node.Status], [Node.Members], [Node.Health] and [Node.Warnings] are for monitoring, and
// [Node.Collector] adds the node's metrics to the application's Prometheus registry. Most
// other methods are administrative operations that the CLI also offers. Applications do not
// need [Node.API], [Node.StrongCall], [Node.Wake] or [Agent], which are low-level APIs for
// meshkv's own packages.
//
// A Node, and every handle obtained from it, is safe for concurrent use.
package node
