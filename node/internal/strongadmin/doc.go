// Package strongadmin implements the administrative operations on strong keyspaces:
// creating and removing them, changing their voters, decommissioning servers, and
// recovering from the loss of a quorum. It also monitors the health of their Raft groups.
//
// Any node accepts these operations. A server executes them on its own [host.Host], and
// any other node forwards them to a live server. The methods of client.Client document the
// operations in detail.
//
// An [Admin] has no mutable state, and is safe for concurrent use.
//
// # Health
//
// A [HealthMonitor] reports the health of a cluster's Raft groups, as seen from one node.
//
// A survey asks all servers for the state of their replicas. Package health derives the
// failure tolerance and the problems from the resulting facts. The monitor decides when to
// survey: on request, and in the background while a group seems to have lost its quorum. A
// node that is not a server forwards health requests to one. The monitor also decides when
// a server that may have lost its disk is ready.
//
// A HealthMonitor is safe for concurrent use.
package strongadmin
