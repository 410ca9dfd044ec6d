// Package rawio reads and writes sockets without notifying the Go scheduler.
//
// An ordinary system call may block, so it wakes the runtime's monitor thread (sysmon), which
// then polls every 20 µs until the process is idle again. For a process that handles one small
// message and goes back to sleep, that can cost more than the message. The sockets of package
// net never block, so on Linux this package uses raw system calls for them, which leave the
// monitor asleep. Waiting, deadlines and Close still go through the runtime's poller, and
// results and errors are those of package net.
//
// The monitor also preempts goroutines, so bulk transfers keep using ordinary system calls.
//
// On other systems, connections are not wrapped, and all system calls are ordinary.
package rawio
