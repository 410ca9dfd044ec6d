// Package features reports which optional parts of a node are in this build. A program that
// embeds a node leaves a part out with a build tag:
//
//	meshkv_noserver   the Raft server
//	meshkv_nohttp     the HTTP API and the web UI
//	meshkv_nometrics  Prometheus
//	meshkv_noschema   JSON Schema
//	meshkv_lean       all four
//
// The constants let the compiler and the linker drop our own code, which is still
// type-checked in every build. A library whose initialization the linker would keep must not
// be imported at all, so the files that import it carry the build constraint themselves.
package features

import "fmt"

// Missing returns the error for a use of something that the build tag has left out.
func Missing(what, tag string) error {
	return fmt.Errorf("this node's program was built without %s (build tag %s or meshkv_lean)", what, tag)
}
