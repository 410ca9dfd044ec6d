// Package syncmap is a concurrent map whose type is an interface, so that packages that
// import a struct with such a field do not compile the implementation again
// (golang/go#56718).
package syncmap

import "github.com/puzpuzpuz/xsync/v4"

// A Map is the part of xsync.Map that meshkv uses.
type Map[K comparable, V any] interface {
	Load(K) (V, bool)
	Store(K, V)
	LoadOrStore(K, V) (V, bool)
	Compute(K, func(V, bool) (V, xsync.ComputeOp)) (V, bool)
	Delete(K)
	Range(func(K, V) bool)
	Clear()
	Size() int
}

// New returns an empty Map.
func New[K comparable, V any]() Map[K, V] { return xsync.NewMap[K, V]() }
