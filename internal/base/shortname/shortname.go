// Package shortname derives node names from host names that are too long. Kubernetes allows
// 253 characters, and a node's certificate 63.
package shortname

import (
	"crypto/sha256"
	"fmt"
	"regexp"
)

var valid = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]*$`)

// Of returns the first 50 characters of name and a hash of all of it, if name is valid except
// that it has 64 to 253 characters. It returns any other name unchanged. Certificates and data
// directories store the result, so the formula must never change.
func Of(name string) string {
	if len(name) < 64 || len(name) > 253 || !valid.MatchString(name) {
		return name
	}
	sum := sha256.Sum256([]byte(name))
	return fmt.Sprintf("%s-%x", name[:50], sum[:6])
}
