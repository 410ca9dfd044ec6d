package engine

import (
	"errors"
	"strings"
	"testing"
)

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
