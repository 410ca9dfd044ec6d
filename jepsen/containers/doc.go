// Package containers tests "meshkv net" with real kernels and real container runtimes.
//
// The tests need root and the integration tag. They run in their own network, mount and
// PID namespaces. Each simulated host has a further set of these, with its own /etc, /run
// and /var/lib, so that all programs use their default paths. The default gateway and the
// resolver of the hosts are mocks on the same switch.
//
// MESH_LONG=1 selects outages of 10 minutes and 200 random steps. MESH_BINARY=PATH tests
// an existing binary.
package containers
