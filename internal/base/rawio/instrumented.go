//go:build linux && (race || msan || asan)

package rawio

// instrumented is true if system calls must go through package syscall, which reports them to the
// race detector or a sanitizer. The race detector would otherwise not know that a read from a
// socket happens after the write.
const instrumented = true
