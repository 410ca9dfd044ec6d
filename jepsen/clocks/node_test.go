//go:build linux && integration

package clocks_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/jepsen/clocks"
	"github.com/meshkv/meshkv/jepsen/lab"
)

// sharedBinary is meshkv with the patched clock.
var sharedBinary = agents.SharedBinary{Build: func(ctx context.Context, dir string) (string, error) { return clocks.Build(ctx, dir, "") }}

func TestMain(m *testing.M) {
	defer sharedBinary.Remove()
	m.Run()
}

// A real node with a wrong clock warns about it, and still replicates writes in both
// directions.
func TestNodeWithWrongClock(t *testing.T) {
	tier.RequireLong(t) // patching package time forces a rebuild of every dependency
	ctx := t.Context()
	c, err := lab.New(lab.Options{Kind: "mkvclk", Nodes: 4, Binary: sharedBinary.Path(t), Dir: t.TempDir(), Plain: true, Clocks: true})
	if c != nil {
		defer func() {
			if err := c.Close(); err != nil {
				t.Error(err)
			}
		}()
	}
	if err != nil {
		t.Fatal(err)
	}
	wrong := c.Nodes[0]
	if err := c.StartAll(ctx); err != nil {
		t.Fatal(err)
	}
	for i, w := range []clocks.Skew{{By: time.Hour}, {By: -time.Hour}, {Strobe: time.Minute, Every: 20 * time.Millisecond}, {}} {
		if err := wrong.Clock.Set(w); err != nil {
			t.Fatal(err)
		}
		key := fmt.Sprint(i)
		for _, at := range []*lab.Node{wrong, c.Nodes[1]} { // the second node overwrites the first node's value
			put(t, at, key, at.Name)
			err := c.Await(ctx, c.Nodes, time.Minute, "have what was written at "+at.Name, func(n *lab.Node) (bool, error) {
				value, err := get(ctx, n, key)
				return value == at.Name, err
			})
			if err != nil {
				t.Errorf("%v: %v", w, err)
			}
		}
		if w.Every != 0 {
			continue
		}
		err := c.Await(ctx, c.Nodes[:1], time.Minute, fmt.Sprintf("notice that its clock is off by %v", w.By), func(n *lab.Node) (bool, error) {
			put(t, c.Nodes[1], "stir", "") // nodes exchange timestamps only when there is a write
			s, err := status(ctx, n)
			warned := slices.ContainsFunc(s.Warnings, func(text string) bool { return strings.HasPrefix(text, "the clock of this node") })
			return (s.Clock.Offset+w.By).Abs() < time.Second && warned == (w.By != 0), err
		})
		if err != nil {
			t.Error(err)
		}
	}
}

func status(ctx context.Context, n *lab.Node) (s client.Status, err error) {
	at, err := n.Client(ctx)
	if err != nil {
		return s, err
	}
	return at.Status(ctx)
}

func put(t *testing.T, n *lab.Node, key, value string) {
	t.Helper()
	at, err := n.Client(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	ks, err := at.Keyspace(t.Context(), "clocks")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := ks.Put(t.Context(), key, []byte(value), nil); err != nil {
		t.Fatal(err)
	}
}

func get(ctx context.Context, n *lab.Node, key string) (string, error) {
	at, err := n.Client(ctx)
	if err != nil {
		return "", err
	}
	ks, err := at.Keyspace(ctx, "clocks")
	if err != nil {
		return "", err
	}
	e, err := ks.Get(ctx, key, nil)
	return string(e.Value), err
}
