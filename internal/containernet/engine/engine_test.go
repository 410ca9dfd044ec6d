package engine

import (
	"errors"
	"io"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/containernet"
)

// A refusingPodman has the network shop, and creates no other.
type refusingPodman struct{}

func (refusingPodman) RoundTrip(r *http.Request) (*http.Response, error) {
	status, body := http.StatusOK, `[{"Name":"shop","Id":"db41c07a9e5f63d2"}]`
	if r.Method == http.MethodPost {
		status, body = http.StatusConflict, `{"message":"refused"}`
	}
	return &http.Response{StatusCode: status, Body: io.NopCloser(strings.NewReader(body))}, nil
}

func TestCreateExplainsNameThatStartsAnID(t *testing.T) {
	e := &engine{spec: containernet.RuntimeSpec{Kind: containernet.Podman}, http: &http.Client{Transport: refusingPodman{}}}
	for name, want := range map[string]bool{"db": true, "cafe": false} {
		err := e.Create(t.Context(), containernet.Host{}, containernet.Segment{Name: name, Subnet: netip.MustParsePrefix("10.1.0.0/24")})
		if err == nil || !strings.Contains(err.Error(), "refused") || strings.Contains(err.Error(), "the ID of its network shop") != want {
			t.Errorf("creating %s: %v", name, err)
		}
	}
}

func TestExplainMissingChain(t *testing.T) {
	for text, want := range map[string]bool{
		"iptables --wait -t nat -A PREROUTING -j DOCKER: iptables v1.8.9 (nf_tables): Chain 'DOCKER' does not exist\nTry `iptables -h'": true,
		"iptables --wait -t nat -I DOCKER -i meshkv0 -j RETURN: iptables: No chain/target/match by that name.\n":                        true,
		"Pool overlaps with other one on this address space":                                                                            false,
	} {
		if got := explainMissingChain(errors.New(text)).Error(); strings.Contains(got, "systemctl restart docker") != want || strings.Contains(got, "\n") {
			t.Errorf("%q became %q", text, got)
		}
	}
}
