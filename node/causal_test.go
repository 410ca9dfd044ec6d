package node_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// n1 writes posts, and n2 replies to each post that it sees. The direct link from n1 to
// n3 is slower than the path through n2. With causal order, which is configured at one
// node, a watch at n3 never delivers a reply before its post. With the default order it
// nearly always does.
func TestRepliesAcrossNodes(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		const posts = 50
		cluster.Net.SetDelay(testnet.Route{From: "n1", To: "n3"}, 30*time.Millisecond)
		cluster.Net.SetDelay(testnet.Route{From: "n3", To: "n1"}, 30*time.Millisecond)
		nodes := startNodes(cluster, 3)
		// Without a direct link between n2 and n3, the replies would be relayed by n1.
		for _, n := range nodes {
			nodetest.Await(t, "two links at "+n.Name(), func() bool {
				st, err := n.Node.Status(t.Context())
				return err == nil && len(st.Links) == 2
			})
		}
		orphans := func(name string) (orphans int) {
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			watch := func(n *nodetest.Machine, each func(key string) (more bool)) {
				w, err := open(t, n, name).Watch(ctx, "", nil)
				if err != nil {
					t.Error(err)
					return
				}
				defer w.Close()
				for more := true; more; {
					ev, err := w.Next(ctx)
					if err != nil {
						t.Errorf("%s: %v", n.Name(), err)
						return
					}
					if ev.Type == client.EventPut {
						more = each(ev.Entry.Key)
					}
				}
			}
			replied := make(chan struct{})
			go func() {
				defer close(replied)
				n, ks := 0, open(t, nodes[1], name)
				watch(nodes[1], func(key string) bool {
					if strings.HasPrefix(key, "post") {
						if _, err := ks.Put(ctx, "a reply to "+key, nil, nil); err != nil {
							t.Error(err)
						}
						n++
					}
					return n < posts
				})
			}()
			posted := make(chan struct{})
			go func() {
				defer close(posted)
				ks := open(t, nodes[0], name)
				for i := range posts {
					if _, err := ks.Put(ctx, fmt.Sprint("post", i), nil, nil); err != nil {
						t.Error(err)
					}
					time.Sleep(2 * time.Millisecond) // paces the posts; does not wait for anything
				}
			}()
			delivered, n := make(map[string]bool), 0
			watch(nodes[2], func(key string) bool {
				delivered[key] = true
				if post, reply := strings.CutPrefix(key, "a reply to "); reply && !delivered[post] {
					orphans++
				}
				n++
				return n < 2*posts
			})
			<-replied
			<-posted
			return orphans
		}
		for _, name := range []string{"default", "causal"} {
			mustPut(t, open(t, nodes[0], name), "k", "v", nil)
			if name == "causal" {
				change(t, nodes[0].Node, name, client.SettingsChange{Order: ptr(client.OrderCausal)})
			}
			for _, n := range nodes {
				nodetest.Await(t, "ready at "+n.Name(), func() bool {
					info, err := open(t, n, name).Info(t.Context())
					return err == nil && value(open(t, n, name), "k") == "v" && (info.Settings.Order == client.OrderCausal) == (name == "causal")
				})
			}
			mustDelete(t, open(t, nodes[0], name), "k")
			nodetest.AwaitConverged(t, name, nodes...)
		}
		if n := orphans("causal"); n > 0 {
			t.Errorf("causal order: %d of %d replies were delivered before their posts", n, posts)
		}
		if n := orphans("default"); n == 0 {
			t.Error("default order: no reply overtook its post, so the test proves nothing")
		} else {
			t.Logf("default order: %d of %d replies were delivered before their posts", n, posts)
		}
	})
}
