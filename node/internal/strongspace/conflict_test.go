package strongspace

import (
	"testing"

	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/consensus/placement"
	"github.com/meshkv/meshkv/node/internal/peers"
)

func TestChooseTable(t *testing.T) {
	systems := map[string]host.Entry{"x": {Keyspace: placement.Keyspace{Members: []placement.Replica{{Server: "s1"}}}}}
	for name, test := range map[string]struct {
		claims map[string]*peers.PlacementClaim
		want   string
	}{
		"no server":                                              {},
		"a listed server is empty":                               {claims: map[string]*peers.PlacementClaim{"s1": {}}},
		"more servers, though later":                             {claims: map[string]*peers.PlacementClaim{"s1": {ID: "x", Joined: 1}, "s2": {ID: "y", Joined: 5}, "s3": {ID: "y", Joined: 6}}, want: "y"},
		"equal, and one is earlier":                              {claims: map[string]*peers.PlacementClaim{"s1": {ID: "x", Joined: 4}, "s2": {ID: "y", Joined: 3}}, want: "y"},
		"equal in everything":                                    {claims: map[string]*peers.PlacementClaim{"s1": {ID: "y", Joined: 3}, "s2": {ID: "x", Joined: 3}}, want: "x"},
		"equal, and one was restored":                            {claims: map[string]*peers.PlacementClaim{"s1": {ID: "x", Joined: 1}, "s2": {ID: "y", Joined: 5, Restored: 6}}, want: "y"},
		"equal, and both were restored":                          {claims: map[string]*peers.PlacementClaim{"s1": {ID: "x", Joined: 1, Restored: 2}, "s2": {ID: "y", Joined: 5, Restored: 6}}, want: "y"},
		"restored before the other existed":                      {claims: map[string]*peers.PlacementClaim{"s1": {ID: "x", Joined: 1, Restored: 2}, "s2": {ID: "y", Joined: 5}}, want: "x"},
		"more running servers than the restored placement table": {claims: map[string]*peers.PlacementClaim{"s1": {ID: "x", Joined: 1}, "s2": {ID: "x", Joined: 1}, "s3": {ID: "y", Joined: 5, Restored: 6}}, want: "x"},
		"an earlier version":                                     {claims: map[string]*peers.PlacementClaim{"s1": nil, "s2": {ID: "a", Joined: 3}}, want: "x"},
	} {
		if got := chooseTable(test.claims, systems, supersededTables(test.claims)); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}
