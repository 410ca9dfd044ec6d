package consul

import (
	"bytes"
	"encoding/json"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/base/unread"
	"github.com/meshkv/meshkv/internal/base/unread/unreadtest"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

func TestLargeReplyWaitsToBeEncoded(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		a := startAgents(t, c, nodetest.Shape{Servers: 1})[0]
		a.expect("PUT kv/dir/large "+strings.Repeat("x", unread.MinEncodingSize), "200 true")
		a.expect("PUT kv/dir/small 1", "200 true")

		endOther := a.Node.API().UnreadReplies().BeginEncoding(unread.DefaultLimit)
		large := make(chan response, 1)
		go func() { large <- a.do("GET kv/dir/?recurse") }()
		a.expect("GET kv/dir/small", `200 ...`)
		nodetest.Settle(time.Second)
		if len(large) > 0 {
			t.Error("a large reply was encoded beside another")
		}
		endOther()
		a.woken(large, time.Second, `200 ..."dir/large"..."dir/small"...`)
	})
}

// startForwarder returns a server, and an agent without replicas. The prefix dir/ has several pages.
func startForwarder(t *testing.T, c *nodetest.Cluster) (server, forwarder *agent) {
	all := startAgents(t, c, nodetest.Shape{Servers: 1, Agents: 1, Configure: func(cfg *node.Config) {
		cfg.MaxMemory = 16 << 30
		if !cfg.Server {
			cfg.Keyspaces = []string{"other"}
		}
	}})
	for i := range largeValues {
		all[0].expect(fmt.Sprintf("PUT kv/dir/%d %s", i, strings.Repeat("x", largeValueSize)), "200 true")
	}
	return all[0], all[1]
}

const largeValues, largeValueSize = 10, 500_000

func TestLargeReadKeepsItsTurnUntilEncoded(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		server, forwarder := startForwarder(t, c)
		server.mustMove("app/")
		for i := range 10 {
			server.expect(fmt.Sprintf("PUT kv/app/%d %s", i, strings.Repeat("x", 60_000)), "200 true")
		}
		nodetest.Settle(time.Second)
		for _, read := range []struct {
			at     *agent
			prefix string
			turns  int
		}{{forwarder, "dir/", 1}, {forwarder, "app/", 1}, {server, "app/", 0}} {
			budget := read.at.Node.API().UnreadReplies()
			endOther := budget.BeginEncoding(unread.DefaultLimit)
			done := make(chan response, 1)
			go func() { done <- read.at.do("GET kv/" + read.prefix + "?recurse") }()
			nodetest.Settle(time.Second)
			if got := unreadtest.TurnsInUse(budget); got != read.turns {
				t.Errorf("%s at %s: %d turns are in use before encoding, want %d", read.prefix, read.at.Node.Name(), got, read.turns)
			}
			endOther()
			if r := <-done; r.status != 200 || unreadtest.TurnsInUse(budget) != 0 {
				t.Errorf("%s at %s: got status %d, want 200 and no turn in use", read.prefix, read.at.Node.Name(), r.status)
			}
		}

		_, release := unreadtest.TakeTurns(forwarder.Node.API().UnreadReplies())
		time.AfterFunc(2*moveTimeout, release)
		if r := forwarder.do("GET kv/app/?recurse"); r.status != 200 || r.took < moveTimeout {
			t.Errorf("got status %d after %s, want 200 after a long wait for a turn", r.status, r.took)
		}
	})
}

func TestBlockedQueryRetainsNoValues(t *testing.T) {
	liveHeap := func() int {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC() // empties the pools
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc)
	}
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		const queries = 8
		server, forwarder := startForwarder(t, c)
		index := forwarder.do("GET kv/dir/?keys").index()
		before := liveHeap()
		done := make(chan response, queries)
		for range queries {
			go func() { done <- forwarder.do("GET kv/dir/?recurse&index=" + index) }()
		}
		nodetest.Settle(5 * time.Second)
		if grown, all := liveHeap()-before, queries*largeValues*largeValueSize; grown > all/2 {
			t.Errorf("the blocked queries retain %d bytes; their results have %d", grown, all)
		}
		if n := unreadtest.TurnsInUse(forwarder.Node.API().UnreadReplies()); n != 0 || len(done) > 0 {
			t.Errorf("%d queries have a turn and %d have returned, want none", n, len(done))
		}
		server.expect("DELETE kv/dir/?recurse", "200 true")
		for range queries {
			forwarder.woken(done, 5*time.Second, "404")
		}
	})
}

func TestQueryHasNoTurnWhileSearchingHistory(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		server, _ := startForwarder(t, c)
		index := server.do("GET kv/dir/?keys").index()
		server.expect("PUT kv/unrelated 1", "200 true") // the query must search this revision for deletions
		done := make(chan response, 1)
		go func() { done <- server.do("GET kv/dir/?recurse&stale&index=" + index) }()
		for range 20 {
			nodetest.Settle(2 * time.Millisecond)
			if n := unreadtest.TurnsInUse(server.Node.API().UnreadReplies()); n != 0 {
				t.Errorf("%d turns are in use, want none", n)
				break
			}
		}
		server.expect("DELETE kv/dir/0", "200 true")
		server.woken(done, time.Second, `200 ..."dir/1"...`)

		r := server.do("GET kv/dir/?recurse&index=" + index) // only the history shows the deletion
		if r.status != 200 || r.took > time.Second || r.index() == index || len(r.body) < (largeValues-1)*largeValueSize {
			t.Errorf("got status %d, index %s and %d bytes after %s, want the remaining keys at once", r.status, r.index(), len(r.body), r.took)
		}
	})
}

func TestPrettyEntriesAreIndentedLikeOtherReplies(t *testing.T) {
	list := entryList{{Key: "a", Value: []byte("1")}, {Key: "<b>"}}
	var want bytes.Buffer
	if err := json.Indent(&want, list.reply(false).body, "", indent); err != nil {
		t.Fatal(err)
	}
	if got := string(list.reply(true).body); got != want.String()+"\n" {
		t.Errorf("got\n%s\nwant\n%s", got, &want)
	}
}

func TestLimitReads(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := startAgents(t, c, nodetest.Shape{Servers: 1, Agents: 1, Configure: func(cfg *node.Config) { cfg.LimitReads = !cfg.Server }})
		lenient, strict := all[0], all[1]
		lenient.mustMove("app/")
		for i := range 20 {
			for _, prefix := range []string{"app/", "dir/"} {
				lenient.expect(fmt.Sprintf("PUT kv/%s%d %s", prefix, i, strings.Repeat("x", 60_000)), "200 true")
			}
		}
		nodetest.Settle(time.Second)
		for _, a := range all {
			a.Node.SetMaxMemory(10 << 20)
		}
		for _, prefix := range []string{"app/", "dir/"} {
			strict.expect("GET kv/"+prefix+"?recurse", "413 ...exceeds 1 MiB, and limit-reads is set...")
			strict.expect("GET kv/"+prefix+"1?recurse", "200 ...")
			strict.expect("GET kv/"+prefix+"?keys", "200 ...")
			lenient.expect("GET kv/"+prefix+"?recurse", "200 ...")
		}
		if n := unreadtest.TurnsInUse(strict.Node.API().UnreadReplies()); n != 0 {
			t.Errorf("%d rejected reads have kept their turn", n)
		}
	})
}
