//go:build !meshkv_lean && !meshkv_noschema

package features

// Schema reports whether this build has JSON Schema.
const Schema = true
