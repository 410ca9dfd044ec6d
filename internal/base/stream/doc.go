// Package stream has the frame I/O shared by meshkv's two multiplexed RPC protocols:
// the native client protocol (client/wire) and the protocol between servers
// (consensus/calls). In both, many goroutines send small frames over one connection. A
// [Sender] batches the frames into few writes, and [Head], [Body] and [Checksum] help
// to read them. Each protocol defines its own frame format.
package stream
