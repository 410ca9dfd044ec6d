package containernet

import (
	"encoding/json"
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/trust"
)

// The rosters that releases stored open, and the signatures of their hosts still match the hosts'
// statements. That of version 0.4.0 has no format number.
func TestReleasedRoster(t *testing.T) {
	for dataset, networks := range map[string]int{"0.4.0-secured": 0, "0.5.0-secured": 1} {
		t.Run(dataset, func(t *testing.T) { checkReleasedRoster(t, "../../jepsen/upgrade/testdata/"+dataset, networks) })
	}
}

func checkReleasedRoster(t *testing.T, dir string, networks int) {
	r, err := loadRoster(dir)
	if err != nil || len(r.Hosts) != 1 || r.Owners[r.Hosts[0].Subnet].Name != "n1" {
		t.Fatalf("got %+v, %v; want the host n1 and its subnet", r, err)
	}
	text, err := os.ReadFile(filepath.Join(dir, "ca.pem"))
	if err != nil {
		t.Fatal(err)
	}
	ca, _ := pem.Decode(text)
	r.setVerifier(&trust.Verifier{Authorities: [][]byte{ca.Bytes}})
	if rejected := r.update(r.Hosts[0], r.Hosts); len(rejected) > 0 || len(r.Hosts) != 1 || len(r.Hosts[0].Named.Networks) != networks {
		t.Errorf("rejected %v, admitted %+v; want n1 admitted with %d named networks", rejected, r.Hosts, networks)
	}
	if text, _ := json.Marshal(r); !strings.HasPrefix(string(text), `{"format":2,`) {
		t.Errorf("the roster is stored as %.20s, want format 2", text)
	}
}

func TestRosterOfNewerVersion(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, rosterFile), []byte(`{"format":4,"owners":{"10.42.0.0/24":{"name":"n1"}}}`), 0o600); err != nil {
		t.Fatal(err)
	}
	if r, err := loadRoster(dir); err == nil || !strings.Contains(err.Error(), "format 4") || len(r.Owners) > 0 {
		t.Errorf("got %+v, %v; want an empty roster and an error that names the format", r, err)
	}
}
