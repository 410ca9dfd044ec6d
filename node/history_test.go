package node_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/node"
)

// historyFiles returns the concatenated history files of a machine.
func historyFiles(m *nodetest.Machine) (text string) {
	for _, path := range must(filepath.Glob(filepath.Join(m.Disk.Dir, "history", "*", "*"))) {
		text += string(must(os.ReadFile(path)))
	}
	return text
}

func keepersOf(machines []*nodetest.Machine) (names []string) {
	nodetest.Settle(10 * time.Second)
	for _, m := range machines {
		if m.Running() && historyFiles(m) != "" {
			names = append(names, m.Name())
		}
	}
	return names
}

// overwrite puts two values, and returns a time between the two puts.
func overwrite(t *testing.T, ks client.Keyspace, key, first, second string) client.Moment {
	t.Helper()
	mustPut(t, ks, key, first, nil)
	nodetest.Settle(2 * time.Second)
	defer nodetest.Settle(2 * time.Second)
	defer mustPut(t, ks, key, second, nil)
	return client.Moment{At: time.Now().Add(-time.Second)}
}

func TestSeniorNodesKeepHistory(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		seed := cluster.Start(node.Config{Name: "memory", Durability: node.DurabilityMemory})
		all := []*nodetest.Machine{seed}
		for _, name := range []string{"z", "y", "x", "w", "v"} {
			nodetest.Settle(time.Second)
			all = append(all, cluster.Start(node.Config{Name: name, Join: []string{seed.JoinAddr(false)}}))
		}
		nodetest.AwaitReady(t, all...)
		when := overwrite(t, open(t, seed, "ks"), "k", "old", "new")
		all[1].Restart()
		if got := keepersOf(all); !slices.Equal(got, []string{"z", "y", "x"}) {
			t.Errorf("got the keepers %v", got)
		}
		all[1].Crash()
		if p, err := seed.Node.GetAt(t.Context(), "ks", "k", when); err != nil || string(p.Entry.Value) != "old" || p.Node != "y" {
			t.Errorf("right after a keeper has failed: got %+v, %v", p, err)
		}
		nodetest.Await(t, "a substitute keeps the history", func() bool { return slices.Equal(keepersOf(all), []string{"y", "x", "w"}) })
		must(seed.Node.ChangeSettings(t.Context(), "ks", client.SettingsChange{History: new("1m")}))
		mustRemove(t, seed.Node, "ks")
		nodetest.Settle(time.Minute)
		if got := keepersOf(all); got != nil {
			t.Errorf("%v still have the history of a removed keyspace after its period", got)
		}
	})
}

// Turning the history off and on again also erases it at a node that was down meanwhile.
func TestEraseHistory(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		all := cluster.Form(nodetest.Shape{Agents: 3})
		ks := open(t, all[0], "ks")
		mustPut(t, ks, "missed", "hunter2", nil)
		when := overwrite(t, ks, "k", "hunter2", "new")
		all[2].Stop()
		mustPut(t, ks, "missed", "new", nil) // the stopped node replaces it only after the erasure
		nodetest.Settle(time.Second)
		if !strings.Contains(historyFiles(all[2]), "hunter2") {
			t.Fatal("the history lacks the replaced value")
		}
		for _, history := range []string{"0", "1h"} {
			must(all[0].Node.ChangeSettings(t.Context(), "ks", client.SettingsChange{History: &history}))
			if _, err := all[0].Node.GetAt(t.Context(), "ks", "k", when); err == nil || !regexp.MustCompile("turned off|began to keep").MatchString(err.Error()) {
				t.Errorf("history %s: got %v", history, err)
			}
		}
		all[2].Start()
		nodetest.Settle(5 * time.Second)
		for _, m := range all {
			if text := historyFiles(m); text == "" || strings.Contains(text, "hunter2") {
				t.Errorf("%s has no history, or still has the erased value", m.Name())
			}
		}
	})
}

// A keeper that was down refuses the times that it has missed. Of the keepers that were up, the
// one that was not behind a partition answers.
func TestChoiceOfHistory(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		all := cluster.Form(nodetest.Shape{Agents: 3})
		ks := open(t, all[2], "ks")
		overwrite(t, ks, "k", "1", "2")
		all[0].Stop()
		cluster.Net.Isolate("a2")
		mustPut(t, ks, "other", "x", nil)
		when := overwrite(t, ks, "k", "3", "4")
		cluster.Net.Heal()
		all[0].Start()
		nodetest.AwaitConverged(t, "ks", all...)
		nodetest.AwaitReady(t, all...)
		if p, err := all[0].Node.ListAt(t.Context(), "ks", "", client.PastOptions{Moment: when}); err != nil || p.Node != "a3" || p.Late != 0 || contentsOf(p) != "k=3 other=x " {
			t.Errorf("got %+v, %v", p, err)
		}
		all[2].Stop()
		if p, err := all[0].Node.ListAt(t.Context(), "ks", "", client.PastOptions{Moment: when}); err != nil || p.Node != "a2" || p.Late == 0 || contentsOf(p) != "k=2 " {
			t.Errorf("without a3: got %+v, %v", p, err)
		}
		all[1].Stop()
		if _, err := all[0].Node.GetAt(t.Context(), "ks", "k", when); err == nil || !strings.Contains(err.Error(), "down or cut off") {
			t.Errorf("with only a1: got %v", err)
		}
	})
}

func contentsOf(p client.Past) (text string) {
	for _, c := range p.Contents {
		text += c.Key + "=" + string(c.Value) + " "
	}
	return text
}

// Nodes with skewed clocks write concurrently, through partitions, restarts and crashes. The
// model is what each node has listed at the time.
func TestHistoryAgainstModel(t *testing.T) {
	t.Parallel()
	first := tier.Seed(t)
	for seed := range tier.Size[uint64](1, 1000) {
		t.Run(fmt.Sprint(first+seed), func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				checkHistory(t, cluster, rand.New(rand.NewPCG(first+seed, 0)))
			})
		})
	}
}

func checkHistory(t *testing.T, cluster *nodetest.Cluster, rng *rand.Rand) {
	all := cluster.Form(nodetest.Shape{Agents: 3})
	mustPut(t, open(t, all[0], "ks"), "k", "", nil)
	nodetest.AwaitConverged(t, "ks", all...)
	for _, m := range all {
		m.SkewClock(time.Duration(rng.IntN(8000)) * time.Millisecond)
	}
	type sample struct {
		m        *nodetest.Machine
		at       time.Time
		contents string
	}
	var samples []sample
	crashed := make(map[*nodetest.Machine]bool)
	for step := range 25 {
		switch m := all[rng.IntN(3)]; {
		case !m.Running():
			m.Start()
		case step%3 != 0:
		case rng.IntN(2) == 0:
			cluster.Net.Heal()
		case rng.IntN(2) == 0:
			cluster.Net.Isolate(m.Name())
		case rng.IntN(2) == 0:
			m.Stop()
		default:
			m.Crash()
			crashed[m] = true
		}
		// Sample at the end of a millisecond, which is the resolution of the history.
		nodetest.Settle(time.Until(time.Now().Add(time.Duration(1+rng.IntN(300)) * time.Millisecond).Truncate(time.Millisecond).Add(time.Millisecond - 1)))
		running := slices.DeleteFunc(slices.Clone(all), func(m *nodetest.Machine) bool { return !m.Running() })
		for _, m := range running {
			s := sample{m: m, at: m.Now()}
			for e, err := range open(t, m, "ks").List(t.Context(), "", nil) {
				s.contents += must(e, err).Key + "=" + string(e.Value) + " "
			}
			samples = append(samples, s)
		}
		nodetest.Settle(time.Millisecond)
		for _, m := range running {
			if key := fmt.Sprint("k", rng.IntN(4)); rng.IntN(3) == 0 {
				must(open(t, m, "ks").Delete(t.Context(), key, nil))
			} else {
				mustPut(t, open(t, m, "ks"), key, fmt.Sprint(m.Name(), step), nil)
			}
		}
		synctest.Wait()
	}
	cluster.Net.Heal()
	for _, m := range all {
		if !m.Running() {
			m.Start()
		}
	}
	nodetest.AwaitConverged(t, "ks", all...)
	answers := 0
	for _, s := range samples {
		r, err := node.CallerOf(s.m.Node).Call(t.Context(), &client.Call{Op: client.OpListAt, Keyspace: "ks", Member: s.m.Name(), Past: &client.PastOptions{Moment: client.Moment{At: s.at}}})
		switch p, _ := r.Document.(client.Past); {
		case errors.Is(err, client.ErrCompacted) && (crashed[s.m] || strings.Contains(err.Error(), "down or cut off") || strings.Contains(err.Error(), "caught up")):
		case err != nil || contentsOf(p) != s.contents:
			t.Errorf("%s at %v: got %q, %v; want %q", s.m.Name(), s.at, contentsOf(p), err, s.contents)
		default:
			answers++
		}
	}
	t.Logf("answered %d of %d", answers, len(samples))
	if answers == 0 && len(crashed) < len(all) {
		t.Error("all reads were refused")
	}
}

// checkPast checks that the machine can read the given value of key k, and lists one change since.
func checkPast(t *testing.T, m *nodetest.Machine, keyspace string, when client.Moment, want string) {
	t.Helper()
	if p, err := m.Node.GetAt(t.Context(), keyspace, "k", when); err != nil || string(p.Entry.Value) != want {
		t.Errorf("%s at %s: got %+v, %v; want %q", keyspace, m.Name(), p.Entry, err, want)
	}
	if p, err := m.Node.ChangesSince(t.Context(), keyspace, "k", client.PastOptions{Moment: when}); err != nil || len(p.Changes) != 1 || p.Gap != "" {
		t.Errorf("%s at %s: got %d changes, the gap %q and %v", keyspace, m.Name(), len(p.Changes), p.Gap, err)
	}
}

// All nodes crash during writes, and are then replaced one by one. The history of a strong keyspace
// does not depend on its revisions.
func TestHistorySurvivesCrashAndReplacement(t *testing.T) {
	t.Parallel()
	for _, size := range []int{1, 3} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				all := cluster.Form(nodetest.Shape{Servers: size})
				cluster.CreateStrong("strong", size)
				when := make(map[string]client.Moment)
				for _, name := range []string{"eventual", "strong"} {
					when[name] = overwrite(t, open(t, all[0], name), "k", "old", "new")
				}
				var last client.Version
				for range 20 {
					nodetest.Settle(7 * time.Millisecond)
					must(open(t, all[0], "eventual").Put(t.Context(), "beat", nil, &client.PutOptions{Durable: true}))
					last = must(open(t, all[0], "strong").Put(t.Context(), "beat", nil, nil))
				}
				must(all[0].Node.StrongCall(t.Context(), "strong", &client.StrongCall{Kind: client.CallCompact, Revision: last.Seq}))
				for _, m := range all {
					m.Crash()
				}
				for _, m := range all {
					m.Start()
				}
				nodetest.AwaitReady(t, all...)
				for name, when := range when {
					checkPast(t, all[0], name, when, "old")
				}
				for i := range size {
					m := cluster.Start(node.Config{Name: fmt.Sprint("new", i), Server: true, Join: []string{all[len(all)-1].JoinAddr(true)}})
					all = append(all, m)
					nodetest.AwaitReady(t, all[i:]...)
					nodetest.Settle(5 * time.Second)
					if err := all[i].Node.Leave(t.Context()); err != nil {
						t.Fatal(err)
					}
					all[i].Stop()
				}
				for _, m := range all[size:] {
					for name, when := range when {
						checkPast(t, m, name, when, "old")
					}
				}
			})
		})
	}
}

// Every keeper knows the client and the node of a put and a delete, even if they were forwarded.
func TestHistoryNamesAuthors(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		all := cluster.Form(nodetest.Shape{Servers: 3, Agents: 1, Secured: true, Configure: func(c *node.Config) {
			if !c.Server {
				c.Keyspaces = []string{"other"}
			}
		}})
		cluster.CreateStrong("strong", 3)
		mustPut(t, open(t, all[0], "eventual"), "other", "", nil)
		nodetest.AwaitConverged(t, "eventual", all[:3]...)
		nodetest.Settle(2 * time.Second)
		token := all[0].AdminToken()
		for _, name := range []string{"eventual", "strong"} {
			var want []string
			for _, m := range all {
				ks := must(m.Client(&client.DialOptions{AccessToken: token}).Keyspace(t.Context(), name))
				mustPut(t, ks, "k", "", nil)
				nodetest.Settle(time.Second) // or gossip may merge the put into the delete
				must(ks.Delete(t.Context(), "k", nil))
				want = append(want, "admin@"+m.Name(), "admin@"+m.Name())
				nodetest.Settle(time.Second)
			}
			for _, m := range all[:3] {
				r := must(node.CallerOf(m.Node).Call(t.Context(), &client.Call{
					Op: client.OpChangesSince, Keyspace: name, Key: "k", Member: m.Name(), Past: &client.PastOptions{Moment: client.Moment{Ago: time.Hour}},
				}))
				var got []string
				for _, c := range slices.Backward(r.Document.(client.Past).Changes) {
					got = append(got, c.Client+"@"+c.Origin)
				}
				if !slices.Equal(got, want) {
					t.Errorf("%s at %s: got the authors %v, want %v", name, m.Name(), got, want)
				}
			}
		}
	})
}

func TestHistorySettingOfStrongKeyspace(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		m := cluster.Form(nodetest.Shape{Servers: 1, Configure: func(c *node.Config) { c.StrongHistory = time.Second }})[0]
		cluster.CreateStrong("ks", 1)
		set := func(history string) {
			must(m.Node.ChangeSettings(t.Context(), "ks", client.SettingsChange{History: &history}))
			nodetest.Settle(3 * time.Second)
		}
		set("1h")
		when := overwrite(t, open(t, m, "ks"), "k", "hunter2", "new")
		nodetest.Settle(2 * time.Minute)
		checkPast(t, m, "ks", when, "hunter2")
		for _, history := range []string{"0", "1h"} {
			set(history)
			if _, err := m.Node.GetAt(t.Context(), "ks", "k", when); !errors.Is(err, client.ErrCompacted) || strings.Contains(historyFiles(m), "hunter2") {
				t.Errorf("history %s: got %v, or a file has the erased value", history, err)
			}
		}
	})
}
