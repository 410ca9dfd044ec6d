// Package peer is the protocol between the bench/peers harness and a child process that
// runs nodes of one system under test. The child calls [Serve].
//
// They exchange lines of JSON over the child's stdin and stdout: one [Request], then
// its [Reply]. Times are Unix nanoseconds, which are comparable because all processes
// run on one machine.
package peer
