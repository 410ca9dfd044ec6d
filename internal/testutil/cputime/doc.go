// Package cputime measures CPU time for benchmarks. Unlike wall time, it is comparable on a busy machine.
package cputime
