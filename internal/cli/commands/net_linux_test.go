package commands

import (
	"strings"
	"testing"
)

// force-leave frees the subnet of a host that is no longer a member.
func TestForceLeaveFreesSubnet(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		addr, dir := "--addr="+bed.startServer("host-1").http, "--state-dir="+t.TempDir()
		bed.must("net", "init", "10.42.0.0/16", addr)
		bed.giveSubnet(addr, "reaped", 0)
		for _, command := range [][]string{{"net", "status"}, {"doctor"}} {
			if r := bed.meshkv(append(command, addr, dir)...); r.code != codeError || !strings.Contains(r.stdout, "meshkv force-leave reaped") {
				t.Errorf("%s does not suggest force-leave: %+v", command, r)
			}
		}
		if r := bed.meshkv("net", "init", "10.43.0.0/16", addr); r.code != codeConflict {
			t.Errorf("changing the range while a host has a subnet: %+v", r)
		}
		bed.must("force-leave", "reaped", addr)
		if r := bed.meshkv("net", "status", addr, dir); r.code != codeNotFound {
			t.Errorf("status without hosts: %+v", r)
		}
		bed.must("net", "init", "10.43.0.0/16", addr) // fails if the pool still has the block
	})
}
