//go:build unix

package agent

import (
	"os"
	"strings"
	"testing"
)

// If dropping root privileges makes the CA file unreadable, the error says why and what to do.
func TestCheckAuthorityAccess(t *testing.T) {
	check := func(readErr error) error {
		s := &Settings{Authority: "/etc/meshkv/ca.pem", DataDir: "/var/lib/meshkv"}
		return checkAuthorityAccess(s, 113, func(string) ([]byte, error) { return nil, readErr })
	}
	if err := check(os.ErrPermission); err == nil || !strings.Contains(err.Error(), "user 113, who owns /var/lib/meshkv") || !strings.Contains(err.Error(), "'chown 113'") {
		t.Errorf("got %v, want the cause and the fix", err)
	}
	for _, readErr := range []error{nil, os.ErrNotExist} {
		if err := check(readErr); err != nil {
			t.Errorf("read error %v: got %v, want nil", readErr, err)
		}
	}
}
