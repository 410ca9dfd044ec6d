package reply

import "github.com/meshkv/meshkv/trust"

// Trust is the reply to client.OpVerifier.
type Trust struct {
	// Version changes with the Verifier, and with the node's own certificate.
	Version string `json:"version"`
	// Verifier is nil on an unsecured node, and if the caller already has this version.
	Verifier *trust.Verifier `json:"verifier,omitempty"`
}
