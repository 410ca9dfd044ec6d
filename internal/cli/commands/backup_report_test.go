package commands

import (
	"strings"
	"testing"

	"github.com/meshkv/meshkv/client"
)

// Only clients that were restored from another CA need new access tokens. A restore into the
// same cluster after a CA rotation restores no client.
func TestSecurityLineAsksForNewTokens(t *testing.T) {
	for clients, want := range []bool{false, true} {
		line := securityLine(&client.RestoredSecurity{Secured: true, OtherCA: true, Clients: clients}, "")
		if strings.Contains(line, "new access tokens") != want {
			t.Errorf("with %d restored clients: got %q, want the advice: %v", clients, line, want)
		}
	}
}
