package consulmove

import (
	"errors"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/protocol"
)

// The tests of whole moves are in internal/endpoint/consul, where Consul's clients observe them.

func TestNoInheritedFenceDuringUpgrade(t *testing.T) {
	if err := Refence(t.Context(), Config{Level: protocol.InheritedFences - 1}, "consul"); err != nil { // any call would panic
		t.Error(err)
	}
}

func TestRejectedBeforeAnyCall(t *testing.T) {
	for _, c := range []struct {
		eventual, prefix string
		level            int
		want             error
	}{
		{"config", "app/", protocol.ConsulPrefixes - 1, client.ErrNotUpgraded},
		{"_members", "app/", protocol.Latest, client.ErrDenied},
		{"config", "app", protocol.Latest, client.ErrBadRequest},
		{"config", "/", protocol.Latest, client.ErrBadRequest},
		{"config", "a//b/", protocol.Latest, client.ErrBadRequest},
		{"config", "\xff/", protocol.Latest, client.ErrBadRequest},
		{"config", "~meshkv/fence/", protocol.Latest, client.ErrBadRequest},
	} {
		if err := Run(t.Context(), Config{Level: c.level}, c.eventual, "consul", c.prefix); !errors.Is(err, c.want) {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}
