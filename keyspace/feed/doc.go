// Package feed is part of meshkv's engine; applications use packages node and client.
//
// It implements watches on an eventually consistent keyspace. The keyspace
// appends each change of a key's visible value to a [Feed], which keeps a bounded
// in-memory log. A watch is a position in that log. Package client documents the
// guarantees of a watch.
//
// Changes are appended under the keyspace's mutex. Watches read without it, except
// while reading one page of a snapshot.
//
//	feed.go       Feed, the keyspace's API; cursors and events
//	log.go        the bounded log of recent changes
//	trim.go       releasing the old changes that no watch can use
//	watch.go      a watch's position and its Next loop
//	snapshot.go   the initial snapshot of a watch
//	join.go       watches on a replica that is still in its initial sync
//	group.go      index of the changes that match one prefix
//	hub.go        waking watches, inline or in batches
//	scheduler.go  round-robin turns for busy watches, so that they do not starve writers
//	backlog.go    compacted log for watches that have fallen behind
//
// The log and the watches alone would work. The rest exists to meet a performance
// budget: watches may cost a writer at most 25 % of its throughput when 100 of them
// watch everything, and 10 % when 1,000 watch a thousandth each (on 2
// cores; go test ./keyspace -run xxx -bench WatchedPut).
//
//   - group.go: a watch on a narrow prefix does not scan unrelated changes, so 1,000
//     such watches cost a writer 6 %.
//   - hub.go: under load, a background goroutine wakes the watches. Waking a reader
//     inline would double the time of a put, or multiply it by twenty if an idle CPU
//     has to be woken.
//   - scheduler.go and backlog.go: delivering a change to 100 readers takes 2.8 µs,
//     and a put takes 1.5 µs. When readers take turns and skip versions if they lag,
//     they cost the writer 9 %.
package feed
