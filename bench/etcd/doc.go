// Package etcd runs clients of etcd and of Redis as they are, against a real etcd or Redis and then against three agents of meshkv,
// which are to answer the same. It is a module of its own, which builds etcd from its sources, so that the product depends on none.
//
//	go -C bench/etcd test -tags integration .
//
// Tests of programs that are not installed are skipped, as -v shows; ". .ci/tools" installs them.
package etcd
