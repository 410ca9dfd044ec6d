// Package etcd is a compatibility test suite. It runs unmodified etcd and Redis clients
// against a real etcd or Redis server, and then against three meshkv agents, which must
// behave the same. It builds etcd from source, and is a separate module so that meshkv
// does not depend on that.
//
//	go -C compat/etcd test -tags integration .
//
// Tests whose external programs are not installed are skipped, as -v shows.
// ". .ci/tools" installs them. Set MESH_BINARY to test that binary instead of the
// working tree.
package etcd
