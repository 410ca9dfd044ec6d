// Package incident tests 'meshkv undo' on its worst day, with real agents: a large delete under
// steady writes, followed by the loss of every process and every machine.
//
//	go test -tags integration ./jepsen/incident -v -args -keys 100000
package incident
