// Package incident tests real agents on their worst day: 'meshkv undo' after a large delete under
// steady writes and the loss of every process and machine, a full disk, and repeated kill -9.
//
//	go test -tags integration -timeout 30m ./jepsen/incident -v -args -keys 100000 -full 10m
package incident
