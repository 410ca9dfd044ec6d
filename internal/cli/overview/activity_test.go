package overview

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/doctor"
)

// twoSurveys returns two surveys of a cluster, taken two seconds apart. In between,
// n1 has served 1,000 requests of a millisecond each and made 50 writes, n2 has
// restarted, and the last node has failed.
func twoSurveys(nodes int) (before, now *doctor.Survey) {
	before, now = new(doctor.Survey), new(doctor.Survey)
	for _, e := range []*doctor.Survey{before, now} {
		for i := range nodes {
			e.Nodes = append(e.Nodes, doctor.Node{
				Member: client.Member{Name: fmt.Sprintf("n%d", i+1), Status: client.MemberAlive},
				NodeStatus: client.Status{
					Uptime:    time.Hour,
					Keyspaces: []client.KeyspaceStatus{{Name: "hosts", Keys: 7, OpsIssued: 100, Neighbours: 1}, {Name: "quiet", Neighbours: 1}},
					Diagnosis: &client.Diagnosis{Requests: 5000, RequestTime: time.Minute},
				},
			})
		}
	}
	d := now.Nodes[0].NodeStatus.Diagnosis
	d.Requests, d.RequestTime = 6000, time.Minute+time.Second
	now.Nodes[0].NodeStatus.Keyspaces[0].OpsIssued = 150
	now.Nodes[1].NodeStatus.Uptime = time.Second
	now.Nodes[1].NodeStatus.Warnings = []string{"the disk is full"}
	failed := &now.Nodes[nodes-1]
	failed.Status, failed.Err, failed.NodeStatus = client.MemberFailed, errors.New("no answer"), client.Status{}
	return before, now
}

func TestActivity(t *testing.T) {
	before, now := twoSurveys(4)
	l := ActivityOf(before, now, 2*time.Second)
	const want = "nodes=3/4 requests/s=500 latency=1ms writes/s=25 lag_p99=- keyspaces=2 warnings=1"
	if got := l.Line(); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	if l.Keyspaces[0].Name != "hosts" || l.Keyspaces[0].Writes != 25 || l.Keyspaces[0].Keys != 7 || l.Nodes[1].Requests != 0 || l.Nodes[3].Asked {
		t.Errorf("got %+v", l)
	}
}

func TestTopKeepsReleasedStateInJSON(t *testing.T) {
	before, now := twoSurveys(3)
	now.Nodes[0].NodeStatus.Keyspaces[0].FuseHeld = 1
	l := ActivityOf(before, now, 2*time.Second)
	if text, err := json.Marshal(l); err != nil || !strings.Contains(string(text), `"state":"fuse holds"`) {
		t.Errorf("JSON: got %s, %v", text, err)
	}
	if page := l.Page(time.Now(), 120, 40); !strings.Contains(page, "drops held") {
		t.Errorf("table: got\n%s", page)
	}
}

// A page fits in its terminal, and keeps the most important columns in a narrow one.
func TestTopFits(t *testing.T) {
	for _, size := range [][2]int{{40, 10}, {60, 24}, {80, 24}, {200, 60}} {
		for _, nodes := range []int{3, 4, 100} {
			t.Run(fmt.Sprintf("%dx%d, %d nodes", size[0], size[1], nodes), func(t *testing.T) {
				before, now := twoSurveys(nodes)
				page := ActivityOf(before, now, 2*time.Second).Page(time.Now(), size[0], size[1])
				lines := strings.Split(page, "\n")
				if len(lines) > size[1] {
					t.Errorf("%d lines:\n%s", len(lines), page)
				}
				for _, line := range lines {
					if utf8.RuneCountInString(line) > size[0] {
						t.Errorf("too wide: %q", line)
					}
				}
				for _, want := range []string{"NODE", "STATUS", "n1", "KEYSPACE", "hosts", "disk"} {
					if !strings.Contains(page, want) {
						t.Errorf("no %q:\n%s", want, page)
					}
				}
			})
		}
	}
}

func TestTopShowsKeysOfStrongKeyspace(t *testing.T) {
	before, now := twoSurveys(3)
	st := &now.Nodes[0].NodeStatus
	st.Strong = []client.StrongStatus{{Name: "jobs", Leader: "n1"}}
	st.Keyspaces = append(st.Keyspaces, client.KeyspaceStatus{Name: "jobs~strong", Keys: 3, Neighbours: 1})
	var got []string
	for _, k := range ActivityOf(before, now, 2*time.Second).Keyspaces {
		got = append(got, fmt.Sprint(k.Name, "=", k.Keys))
	}
	if got, want := strings.Join(got, " "), "hosts=7 jobs=3 quiet=0"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// A page that cannot hold all nodes says so, and shows the failed and the busiest ones.
func TestTopRanksNodesThatDoNotFit(t *testing.T) {
	before, now := twoSurveys(1000)
	now.Nodes[700].NodeStatus.Diagnosis.Requests += 10
	page := ActivityOf(before, now, 2*time.Second).Page(time.Now(), 100, 24)
	for _, want := range []string{"of 1000 nodes; 1 did not respond", "\nn1000 ", "\nn701 "} {
		if !strings.Contains(page, want) {
			t.Errorf("no %q:\n%s", want, page)
		}
	}
}

func TestTopShowsUnknownFiguresAsDashes(t *testing.T) {
	before, now := twoSurveys(3)
	now.Nodes[0].NodeStatus.Diagnosis = nil // as without admin permission
	now.Nodes[0].NodeStatus.Strong = []client.StrongStatus{{Name: "jobs", Leader: "n1"}}
	page := ActivityOf(before, now, 2*time.Second).Page(time.Now(), 120, 40)
	for _, want := range []string{`  - requests/s`, `\nn1 +alive +- +- +25 +- +- `, `\nn2 +alive +- +- +- `, `\njobs +- `} {
		if !regexp.MustCompile(want).MatchString(page) {
			t.Errorf("no %q:\n%s", want, page)
		}
	}
}
