//go:build linux && integration

package upgrade

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/jepsen/lab"
)

// Nodes in three zones are upgraded one by one under load. Version 0.1.0 does not
// relay updates from other zones, so nodes rely on relaying only once none runs
// that version. From then on, an update crosses into each zone once.
func TestUpgradeInZones(t *testing.T) {
	t.Parallel()
	t.Run(v010.name, func(t *testing.T) { upgradeInZones(t, v010) })
	t.Run(v020.name, func(t *testing.T) {
		tier.RequireLong(t)
		upgradeInZones(t, v020)
	})
}

func upgradeInZones(t *testing.T, from release) {
	before, now := released[from.commit].Path(t), current.Path(t)
	c := newCluster(t, lab.Options{Nodes: 6, Binary: before, Plain: true})
	ctx := c.ctx
	for i, n := range c.Nodes {
		n.Args = []string{"--zone", fmt.Sprint("z", i%3)}
	}
	must(t, c.StartAll(ctx))
	c.startWorkloads()
	for _, n := range c.Nodes {
		c.restart(n, now)
		c.awaitMembers(c.Nodes)
		c.progress()
	}
	if err := c.Await(ctx, c.Nodes, waitTimeout, "have links to other zones at the bridges only", func(n *lab.Node) (bool, error) {
		direct, err := metric(ctx, n, `meshkv_keyspace_links{keyspace="`+eventual+`",role="direct"}`)
		return direct == 1, err
	}); err != nil {
		t.Fatal(err)
	}
	c.progress() // lets the broadcast trees form
	c.checkHistories()
	issued, crossed := c.crossings()
	for i := range 60 {
		api, err := c.Nodes[i%len(c.Nodes)].Client(ctx)
		if err != nil {
			t.Fatal(err)
		}
		ks, err := api.Keyspace(ctx, eventual)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := ks.Put(ctx, fmt.Sprint("crossing-", i), []byte("value"), nil); err != nil {
			t.Fatal(err)
		}
	}
	c.converge(eventual)
	after, all := c.crossings()
	if each := (all - crossed) / (after - issued); after-issued < 60 || each < 1.9 || each > 2.5 {
		t.Errorf("%.0f updates crossed a zone boundary %.2f times each, want 2", after-issued, each)
	}
}

// crossings returns the total number of updates issued, and the number of times that
// any of them was sent to another zone.
func (c *cluster) crossings() (issued, crossed float64) {
	c.t.Helper()
	for _, n := range c.Nodes {
		for name, sum := range map[string]*float64{"ops_issued_total": &issued, "other_zones_sent_ops_total": &crossed} {
			v, err := metric(c.ctx, n, `meshkv_`+name+`{keyspace="`+eventual+`"}`)
			if err != nil {
				c.t.Fatal(err)
			}
			*sum += v
		}
	}
	return issued, crossed
}

// metric returns the value of one series in n's /metrics, or 0 if the series is absent.
func metric(ctx context.Context, n *lab.Node, series string) (v float64, err error) {
	err = n.Do(ctx, "GET", "/metrics", "", func(page io.Reader) error {
		lines := bufio.NewScanner(page)
		for lines.Scan() {
			if value, ok := strings.CutPrefix(lines.Text(), series+" "); ok {
				v, err = strconv.ParseFloat(value, 64)
				return err
			}
		}
		return lines.Err()
	})
	return v, err
}
