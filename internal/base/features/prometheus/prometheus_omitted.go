//go:build meshkv_lean || meshkv_nometrics

// Package prometheus has placeholders for the types of the Prometheus client.
package prometheus

// Registry is a placeholder. Pointers to it are always nil.
type Registry struct{}

// Collector is a placeholder.
type Collector = any
