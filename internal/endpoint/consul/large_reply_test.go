package consul

import (
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/base/unread"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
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
