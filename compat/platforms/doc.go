// Package platforms runs the released builds that this machine cannot run natively: the one for Windows under Wine, and the
// one for Linux on arm64 under qemu. It has only tests, which are tagged "integration".
//
// Emulation is not the real thing. Wine enforces Windows' rules for open files and returns its error codes, but uses Linux's
// file system and network stack. qemu does not reproduce ARM's memory ordering.
package platforms
