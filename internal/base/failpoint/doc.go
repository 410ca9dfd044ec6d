// Package failpoint injects faults at named points in the code: the process is killed
// there, or gets an error. It is used by crash-recovery tests, and is compiled in only
// with the build tag "failpoints". Without the tag, Hit, Err and Start are empty
// functions that the compiler eliminates.
//
// A failpoint is a single line before or after the operation of interest:
//
//	failpoint.Hit("storage.log.before-sync")
//
// It must also be described in [Points]. A failpoint is armed with one of these
// actions:
//
//	kill      kill the process, like kill -9, when the point is hit
//	kill@3    kill it on the third hit after arming
//	error@2   return an error on the second hit; only for points that call Err
//
// Two environment variables configure a process:
//
//   - MESHKV_FAILPOINTS lists the points to arm at startup, as NAME=ACTION pairs
//     separated by spaces.
//   - MESHKV_FAILPOINTS_DIR names a directory, which several processes may share. Each
//     process serves a control socket there; see [Client]. Before killing itself, a
//     process also records the failpoint and its hit count there, so that a test can
//     verify that the fault really happened.
package failpoint
