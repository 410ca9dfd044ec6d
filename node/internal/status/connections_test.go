package status

import (
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/base/connlimit"
)

func TestConnectionWarnings(t *testing.T) {
	limits := []connectionLimit{
		{connlimit.Usage{Open: 80, Max: 100}, "peers"},
		{connlimit.Usage{Open: 79, Max: 100}, "socket"},
		{connlimit.Usage{Open: 4000, Max: 4096}, "gateway"},
		{connlimit.Usage{Open: 50, Max: 50, Holder: ":8500 from 10.0.0.7"}, "address"},
		{connlimit.Usage{Open: 70, Max: 75, Holder: ":8500"}, "port"},
	}
	got := connectionWarnings(limits)
	if len(got) != 3 || !strings.Contains(got[0].Cause, "80 connections from other nodes") ||
		!strings.Contains(got[1].Cause, "as a gateway") || !strings.Contains(got[2].Cause, "from 10.0.0.7") {
		t.Errorf("got %v, want warnings about the peers, the gateway and the address", got)
	}
}
