package node

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil/promlint"
	dto "github.com/prometheus/client_model/go"

	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node/internal/status"
)

// startPair starts two in-memory nodes, and waits until the second has received an op from the first.
func startPair(t *testing.T, network *testnet.Network) []*Node {
	t.Helper()
	cfg := Config{Durability: DurabilityMemory}
	nodes := startedAll(t, network, cfg, cfg)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	at := open(t, nodes[1], "hosts")
	w, err := at.Watch(ctx, "", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	from := open(t, nodes[0], "hosts")
	for _, key := range []string{"before", "after"} { // the first may arrive by anti-entropy, the second arrives as an op
		if _, err := from.Put(ctx, key, []byte("v"), nil); err != nil {
			t.Fatal(err)
		}
		for ev, err := w.Next(ctx); ev.Entry.Key != key; ev, err = w.Next(ctx) {
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	return nodes
}

// gatherOwn scrapes a new registry of n, and returns the metrics whose names start with meshkv_.
func gatherOwn(t *testing.T, n *Node) []*dto.MetricFamily {
	t.Helper()
	families, err := must(n.newMetricsRegistry()).Gather()
	if err != nil {
		t.Fatal(err)
	}
	return slices.DeleteFunc(families, func(f *dto.MetricFamily) bool { return !strings.HasPrefix(f.GetName(), "meshkv_") })
}

// checkMetrics checks that metrics follow the Prometheus conventions, and that docs/reference/metrics.md, which is generated from their
// declarations, has their actual labels and kinds.
func checkMetrics(t *testing.T, families []*dto.MetricFamily) {
	t.Helper()
	problems, err := promlint.NewWithMetricFamilies(families).Lint()
	if err != nil || len(problems) > 0 {
		t.Error(problems, err)
	}
	page := string(must(os.ReadFile("../docs/reference/metrics.md")))
	for _, f := range families {
		var labels []string
		for _, l := range f.GetMetric()[0].GetLabel() {
			labels = append(labels, l.GetName())
		}
		series := strings.TrimSuffix(f.GetName()+"{"+strings.Join(labels, ",")+"}", "{}")
		if row := "| `" + series + "` | " + strings.ToLower(f.GetType().String()) + " |"; !strings.Contains(page, row) {
			t.Errorf("docs/reference/metrics.md has no row %s; run 'make reference'", row)
		}
	}
}

func TestMetricsAreDocumented(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		checkMetrics(t, gatherOwn(t, startPair(t, network)[1]))
		checkMetrics(t, gatherOwn(t, started(t, network, Config{Name: "secured", Init: true, HTTP: "off"})))
	})
}

// keyspaceLabels scrapes reg, and returns the keyspace label of each series by metric name.
func keyspaceLabels(t *testing.T, reg *prometheus.Registry) map[string][]string {
	t.Helper()
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	exported := make(map[string][]string)
	for _, f := range families {
		exported[f.GetName()] = []string{}
		for _, m := range f.GetMetric() {
			for _, l := range m.GetLabel() {
				if l.GetName() == "keyspace" {
					exported[f.GetName()] = append(exported[f.GetName()], l.GetValue())
				}
			}
		}
	}
	return exported
}

// Beyond status.MaxDetailedKeyspaces keyspaces, only sizes, queues and alarms are exported.
func TestMetricsAreBounded(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		n := started(t, network, Config{Name: "n1", Durability: DurabilityMemory})
		reg := must(n.newMetricsRegistry())
		system := len(keyspaceLabels(t, reg)["meshkv_keys"])
		const more = 20
		for i := range status.MaxDetailedKeyspaces + more {
			ks := open(t, n, fmt.Sprintf("ks%d", i))
			if _, err := ks.Put(t.Context(), "k", []byte("v"), nil); err != nil {
				t.Fatal(err)
			}
		}
		exported := keyspaceLabels(t, reg)
		if got, want := len(exported["meshkv_keys"]), system+status.MaxDetailedKeyspaces+more; got != want {
			t.Errorf("meshkv_keys has %d series, want %d", got, want)
		}
		if got := len(exported["meshkv_ops_issued_total"]); got > status.MaxDetailedKeyspaces || got < status.MaxDetailedKeyspaces-system {
			t.Errorf("meshkv_ops_issued_total has %d series, want at most %d, including the system keyspaces", got, status.MaxDetailedKeyspaces)
		}
		for _, alarm := range []string{"meshkv_damaged", "meshkv_scrub_differences_total", "meshkv_divergence_alarms_total"} {
			if got, want := len(exported[alarm]), system+status.MaxDetailedKeyspaces+more; got != want {
				t.Errorf("%s has %d series, want %d", alarm, got, want)
			}
		}
		for _, name := range []string{"go_goroutines", "process_open_fds", "process_max_fds", "meshkv_build_info"} {
			if exported[name] == nil {
				t.Errorf("%s is not exported", name)
			}
		}
	})
}
