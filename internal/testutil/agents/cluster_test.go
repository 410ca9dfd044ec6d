//go:build linux && integration

package agents

import (
	"strings"
	"testing"
)

var binary SharedBinary

func TestMain(m *testing.M) {
	defer binary.Remove()
	m.Run()
}

func TestCluster(t *testing.T) {
	for name, secured := range map[string]bool{"open": false, "secured": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx := t.Context()
			c := NewForTest(t, Options{Binary: binary.Path(t), Agents: 3, Servers: 1, Secured: secured})
			must(t, c.Start(ctx))
			if token, err := c.AccessToken(ctx, "test"); err != nil || (token != "") != secured {
				t.Errorf("AccessToken returned %d bytes, %v", len(token), err)
			}
			_, err := c.Agents[1].Run(ctx, "put", "things/key", "value")
			must(t, err)

			c.Agents[2].Kill()
			late, err := c.Add("late")
			must(t, err)
			must(t, c.Start(ctx))
			must(t, c.AwaitReady(ctx, "things"))
			if got, err := late.Run(ctx, "get", "things/key"); err != nil || !strings.Contains(got, "value") {
				t.Errorf("get = %q, %v; want the value", got, err)
			}
			must(t, late.Stop())
		})
	}
}
