//go:build integration

package commands

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/freeport"
)

// Every query in the alert rules and the dashboard returns data from a real Prometheus
// that scrapes a cluster. Alerts are evaluated without their thresholds.
func TestMonitoring(t *testing.T) {
	path, err := exec.LookPath("prometheus")
	if err != nil {
		t.Skip("SKIPPED, NOT TESTED: there is no prometheus")
	}
	t.Parallel()
	one := startAgentProcess(t, "host-1", "--init")
	joinLine := func(flags ...string) string {
		return strings.TrimSpace(must(t, append([]string{"join-token", "-o", "raw", "--addr", one.socket()}, flags...)...))
	}
	two := startAgentProcess(t, "host-2", "--join", joinLine("--server"))
	three := startAgentProcess(t, "host-3", "--join", joinLine())
	must(t, "token", "local", "--read", "*", "--addr", one.socket())
	must(t, "keyspace", "create", "locks", "--mode", "strong", "--timeout", "60s", "--addr", one.socket())

	must(t, "put", "net/a", "first", "--addr", two.socket())
	newCommand(t, "watch", "net/", "--addr", one.socket()).start()

	dir, err := filepath.Abs("../../../packaging/monitoring")
	if err != nil {
		t.Fatal(err)
	}
	rules, queries := alertQueries(t, filepath.Join(dir, "alerts.yaml"))
	queries = append(queries, dashboardQueries(t, filepath.Join(dir, "dashboard.json"))...)
	own := t.TempDir()
	// The interval is also the timeout of a scrape, which can take a second under the race detector.
	config := fmt.Sprintf("global: {scrape_interval: 5s, evaluation_interval: 5s}\nrule_files: [%q]\nscrape_configs: [{job_name: meshkv, static_configs: [{targets: [%q, %q, %q]}]}]\n",
		filepath.Join(dir, "alerts.yaml"), one.API, two.API, three.API)
	if err := os.WriteFile(filepath.Join(own, "prometheus.yml"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	addr := startPrometheus(t, path, own)

	err = agents.Await(t.Context(), waitTimeout, "data for every query", func(context.Context) error {
		must(t, "put", "net/a", time.Now().String(), "--addr", two.socket()) // produces replication lag samples
		var empty []string
		for _, q := range queries {
			var found struct{ Data struct{ Result []any } }
			if err := fetch("http://"+addr+"/api/v1/query?query="+url.QueryEscape(q), &found); err != nil || len(found.Data.Result) == 0 {
				empty = append(empty, fmt.Sprintf("%s (%v)", q, err))
			}
		}
		if len(empty) > 0 {
			return fmt.Errorf("no data for:\n%s", strings.Join(empty, "\n"))
		}
		return nil
	})
	if err != nil {
		var targets struct {
			Data struct {
				ActiveTargets []struct{ ScrapeURL, Health, LastError string }
			}
		}
		err = errors.Join(err, fetch("http://"+addr+"/api/v1/targets", &targets))
		t.Fatalf("%v\ntargets: %+v", err, targets.Data.ActiveTargets)
	}
	var loaded struct {
		Data struct {
			Groups []struct {
				Rules []struct{ Name, LastError string }
			}
		}
	}
	if err := fetch("http://"+addr+"/api/v1/rules", &loaded); err != nil {
		t.Fatal(err)
	}
	if g := loaded.Data.Groups; len(g) != 1 || len(g[0].Rules) != rules {
		t.Errorf("Prometheus has the rules %+v, want %d", g, rules)
	}
}

// startPrometheus starts Prometheus on a free port with the configuration in dir,
// and returns its address once it serves.
func startPrometheus(t *testing.T, path, dir string) string {
	t.Helper()
	addrs, err := freeport.Addrs(1)
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(path, "--config.file", filepath.Join(dir, "prometheus.yml"), "--storage.tsdb.path", filepath.Join(dir, "data"), "--web.listen-address", addrs[0])
	startProcess(t, cmd).stderr.await(t, "Server is ready")
	return addrs[0]
}

func fetch(url string, into any) error {
	resp, err := http.Get(url)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s", resp.Status)
	}
	return json.NewDecoder(resp.Body).Decode(into)
}

// alertQueries returns the number of alert rules, and the left-hand sides of their
// threshold comparisons.
func alertQueries(t *testing.T, path string) (rules int, queries []string) {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range regexp.MustCompile(`(?m)^ +expr: (.*) (?:==|<|>) [0-9 *]+$`).FindAllStringSubmatch(string(b), -1) {
		queries = append(queries, m[1])
	}
	rules = strings.Count(string(b), "- alert: ")
	if len(queries) != rules {
		t.Fatalf("%d alerts, and %d comparisons with a number", rules, len(queries))
	}
	return rules, queries
}

// dashboardQueries returns the queries of all panels, adjusted to match all jobs.
func dashboardQueries(t *testing.T, path string) (queries []string) {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var board struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	if err := json.Unmarshal(b, &board); err != nil {
		t.Fatal(err)
	}
	for _, p := range board.Panels {
		for _, target := range p.Targets {
			queries = append(queries, strings.NewReplacer("$job", ".*", "$__rate_interval", "20s").Replace(target.Expr))
		}
	}
	if len(queries) == 0 {
		t.Fatal("the dashboard has no queries")
	}
	return queries
}
