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
	"github.com/meshkv/meshkv/internal/testutil/netlab"
	"github.com/meshkv/meshkv/jepsen/cuts"
	"github.com/meshkv/meshkv/jepsen/lab"
)

var leadersFlag = flag.Int("leaders", 1, "how often TestLeaderIsReplaced injects each kind of leader fault")

// A leaderFault disables a leader. Its inject function returns a function that undoes
// the fault.
type leaderFault struct {
	name   string
	inject func(*lab.Cluster, *lab.Node) (undo func() error, err error)
}

func leaderFaults() []leaderFault {
	by := func(kind string) leaderFault {
		return leaderFault{kind, func(c *lab.Cluster, leader *lab.Node) (func() error, error) {
			k, known := cuts.KindOf(kind)
			if !known {
				return nil, errors.New("unknown fault kind")
			}
			cut, err := cuts.Inject(c.Switch, k.Between([]string{leader.Name}, lab.Names(c.Others(leader))))
			return cut.Heal, err
		}}
	}
	return []leaderFault{
		{"killed", func(c *lab.Cluster, leader *lab.Node) (func() error, error) {
			return func() error { return c.Start(leader) }, leader.Kill()
		}},
		{"stopped", func(_ *lab.Cluster, leader *lab.Node) (func() error, error) {
			return func() error { return leader.Signal(syscall.SIGCONT) }, leader.Signal(syscall.SIGSTOP)
		}},
		by("cut"), by("one-deaf"), by("one-mute"),
	}
}

// For each way of disabling the leader, the other servers elect a new one and accept
// writes while the fault lasts.
func TestLeaderIsReplaced(t *testing.T) {
	t.Parallel()
	if err := lab.Probe(); errors.Is(err, netlab.ErrUnsupported) {
		t.Skip("SKIPPED:", err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute+time.Duration(*leadersFlag)*2*time.Minute)
	defer cancel()
	c := newCluster(t, 3, false)
	startWithKeyspace(t, ctx, c, 3)
	took := make(map[string][]time.Duration)
	for i := range *leadersFlag {
		for _, l := range leaderFaults() {
			leader, _, err := c.AwaitLeader(ctx, keyspace, servingTimeout)
			if err != nil {
				t.Fatal(err)
			}
			lost := time.Now()
			undo, err := l.inject(c, leader)
			if err != nil {
				t.Fatal(err)
			}
			retryAt(t, ctx, c.Others(leader)[i%2], func(ctx context.Context, ks client.Strong) error {
				_, err := ks.Put(ctx, "key", []byte(strconv.Itoa(i)), nil)
				return err
			})
			took[l.name] = append(took[l.name], time.Since(lost))
			if err := errors.Join(undo(), c.AwaitServing(ctx, keyspace, servingTimeout)); err != nil {
				t.Fatal(err)
			}
		}
	}
	for _, l := range leaderFaults() {
		all := took[l.name]
		slices.Sort(all)
		t.Logf("leader %s: writes resume after %v (median), 99 %% within %v, all %d within %v", l.name, all[len(all)/2], all[len(all)*99/100], len(all), all[len(all)-1])
	}
}
