// Package status assembles what a node reports about itself: its readiness, its warnings,
// its status document and its metrics.
//
// The [Reporter] only reads from the other components, and sends no requests on behalf of
// a caller. [Reporter.Run] performs the checks that need a background loop, and logs each
// warning when it appears and when it clears. A Reporter is safe for concurrent use.
//
// # Reachability
//
// [Reachability] diagnoses network problems between the nodes of a cluster, and turns them
// into warnings for the operator.
//
// It looks for symptoms in the local mesh: members that stay suspect, members that answer
// only over TCP, and connections that stall. While there are symptoms, it also fetches the
// member lists of a few peers, to find out on which side the problem is. A healthy cluster
// causes no traffic.
//
// # Metrics
//
// [NewMetrics] exports the state of a node to Prometheus.
//
// The components of a node keep their own counters. The collectors in this package read
// them at scrape time, so nothing is counted twice and request paths do no work for
// Prometheus. Metric names, units and labels are a stable interface; docs/reference/metrics.md lists
// them.
package status
