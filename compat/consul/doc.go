// Package consul is a compatibility test suite. It runs unmodified Consul clients against
// meshkv agents, in a network namespace that has only a loopback interface. It is a
// separate module, so that meshkv does not depend on those clients.
//
//	go -C compat/consul test -tags integration .
//
// With MESH_LONG=1, each test also runs against real Consul, as a control. Tests whose
// external programs are not installed are skipped, as -v shows. ". .ci/tools" installs
// them. Set MESH_BINARY to test that binary instead of the working tree.
package consul
