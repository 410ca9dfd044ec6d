package commands

import (
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/containernet"
)

func TestFailedNetCreateSaysWhatStays(t *testing.T) {
	a := &app{stdout: io.Discard}
	err := a.reportNetwork(containernet.NetworkStatus{Name: "shop", Hosts: []containernet.SegmentStatus{{Name: "h2", Agent: client.MemberAlive, Problem: "the runtime is down"}}})
	if !errors.Is(err, client.ErrConflict) || !strings.Contains(err.Error(), "definition stays") || !strings.Contains(err.Error(), "--strict") {
		t.Errorf("got %v, want a conflict with a note on the definition and --strict", err)
	}
}
