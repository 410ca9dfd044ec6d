//go:build linux && !race && !msan && !asan

package rawio

const instrumented = false
