package peers

import (
	"fmt"
	"testing"

	"github.com/meshkv/meshkv/gossip/overlay"
)

// Members that join or leave do not change a node's partner.
func TestPartnerStaysWhileOthersComeAndGo(t *testing.T) {
	var p partner
	zoneOf := make(map[string]string)
	members := []overlay.Member{{Name: "self"}}
	current := func() string { return p.current(overlay.NewZones(members, true), "self", zoneOf) }
	add := func(i int) {
		name := fmt.Sprint("n", i)
		zoneOf[name] = ""
		members = append(members, overlay.Member{Name: name})
	}
	for i := range 50 {
		add(i)
		if name := current(); name != "" {
			t.Fatalf("got partner %s before one was due", name)
		}
	}
	p.due = true
	drawn := current()
	if zoneOf[drawn] != "" || drawn == "" {
		t.Fatalf("drew %q", drawn)
	}
	for i := range 50 {
		add(50 + i)
		if name := current(); name != drawn {
			t.Fatalf("%s after %s with %d members", name, drawn, len(members))
		}
	}
	delete(zoneOf, drawn)
	if name := current(); name != "" {
		t.Errorf("%s after %s has gone", name, drawn)
	}
}
