//go:build linux && integration

package servers

import (
	"context"
	"errors"
	"flag"
	"slices"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/examples/overlay/netlab"
	"github.com/meshkv/meshkv/jepsen/cuts"
	"github.com/meshkv/meshkv/jepsen/lab"
)

var leadersFlag = flag.Int("leaders", 1, "how many leaders TestLeaderIsReplaced loses in each way")

// A loss takes a leader away, and gives what brings it back.
type loss struct {
	name string
	of   func(*lab.Cluster, *lab.Node) (back func() error, err error)
}

func losses() []loss {
	by := func(kind string) loss {
		return loss{kind, func(c *lab.Cluster, leader *lab.Node) (func() error, error) {
			k, known := cuts.KindOf(kind)
			if !known {
				return nil, errors.New("no such kind")
			}
			cut, err := cuts.Inflict(c.Switch, k.Between([]string{leader.Name}, lab.Names(c.Others(leader))))
			return cut.Heal, err
		}}
	}
	return []loss{
		{"killed", func(c *lab.Cluster, leader *lab.Node) (func() error, error) {
			return func() error { return c.Start(leader) }, leader.Kill()
		}},
		{"stopped", func(_ *lab.Cluster, leader *lab.Node) (func() error, error) {
			return func() error { return leader.Signal(syscall.SIGCONT) }, leader.Signal(syscall.SIGSTOP)
		}},
		by("cut"), by("one-deaf"), by("one-mute"),
	}
}

// Whatever keeps a leader from leading, and for as long as that lasts, the others go on under a new one.
func TestLeaderIsReplaced(t *testing.T) {
	t.Parallel()
	if err := lab.Probe(); errors.Is(err, netlab.ErrUnsupported) {
		t.Skip("SKIPPED:", err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute+time.Duration(*leadersFlag)*2*time.Minute)
	defer cancel()
	c := newCluster(t, 3, false)
	begin(t, ctx, c, 3)
	took := make(map[string][]time.Duration)
	for i := range *leadersFlag {
		for _, l := range losses() {
			leader, _, err := c.AwaitLeader(ctx, keyspace, servingAfter)
			if err != nil {
				t.Fatal(err)
			}
			lost := time.Now()
			back, err := l.of(c, leader)
			if err != nil {
				t.Fatal(err)
			}
			answered(t, ctx, c.Others(leader)[i%2], func(ctx context.Context, ks client.Strong) error {
				_, err := ks.Put(ctx, "key", []byte(strconv.Itoa(i)), nil)
				return err
			})
			took[l.name] = append(took[l.name], time.Since(lost))
			if err := errors.Join(back(), c.AwaitServing(ctx, keyspace, servingAfter)); err != nil {
				t.Fatal(err)
			}
		}
	}
	for _, l := range losses() {
		all := took[l.name]
		slices.Sort(all)
		t.Logf("leader %s: writes go on after %v, 99 %% within %v, all %d within %v", l.name, all[len(all)/2], all[len(all)*99/100], len(all), all[len(all)-1])
	}
}
