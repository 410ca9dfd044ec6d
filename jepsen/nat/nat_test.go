//go:build linux && integration

package nat

import (
	"flag"
	"fmt"
	"testing"
	"time"

	"github.com/meshkv/meshkv/examples/overlay/netlab"
	"github.com/meshkv/meshkv/jepsen/lab"
	"github.com/meshkv/meshkv/jepsen/process"
)

var (
	watch  = flag.Duration("watch", 0, "for how long all machines are to see all others without a break; the death of one is to be found within 7 s then")
	binary = flag.String("bin", "", "the program; default: it is built")
	third  = flag.String("third", "", "another version of the program, for the third machine of the open cluster")
)

// Three machines can be dialed, and two behind each of two routers with NAT cannot: all are alive for all, and each sees the keys of each. One behind
// NAT that loses its power is found to have failed, and is a member again when it is back.
//
//	go test -tags integration -timeout 30m ./jepsen/nat -watch 10m
func TestBehindNAT(t *testing.T) {
	if err := lab.Probe(); err != nil {
		t.Skipf("SKIPPED, NOTHING WAS TESTED: %v", err)
	}
	if *binary == "" {
		var err error
		if *binary, err = process.Build(t.Context(), t.TempDir(), ""); err != nil {
			t.Fatal(err)
		}
	}
	for name, secured := range map[string]bool{"open": false, "secured": true} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, *binary, secured)
			for _, a := range c.agents {
				c.until(a.name+" serves", a.announce)
			}
			c.until("all see all", c.agree)
			looks, wrong := 0, 0
			for end := time.Now().Add(*watch); time.Now().Before(end); time.Sleep(2 * time.Second) {
				looks++
				if err := c.agree(); err != nil {
					wrong++
					t.Errorf("%v before the end: %v", time.Until(end), err)
				}
			}
			t.Logf("%d looks at all machines, %d found something wrong", looks, wrong)

			victim := c.agents[3]
			victim.cutPower()
			running, _ := c.running()
			took := c.until("the death of "+victim.name+" is known", func() error {
				for _, a := range running {
					if states, err := a.members(); err != nil || len(states["failed"]) != 1 {
						return fmt.Errorf("%s sees %v, %w", a.name, states, err)
					}
				}
				return nil
			})
			if *watch > 0 && took > 7*time.Second {
				t.Errorf("a death was found after %v", took)
			}
			if err := netlab.Turn(victim.at, victim.name, true); err != nil {
				t.Fatal(err)
			}
			victim.start()
			c.until(victim.name+" serves", victim.announce)
			c.until("all see all", c.agree)
		})
	}
}
