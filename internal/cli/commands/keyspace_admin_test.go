package commands

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// An httpNode is a fake node whose HTTP API is a handler.
type httpNode struct {
	*fakeNode
	host *testnet.Host
	addr string
}

func newHTTPNode(t *testing.T, api http.HandlerFunc) httpNode {
	t.Helper()
	host := testnet.New(1).Host("node")
	l, err := host.ListenTCP(":0")
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: api}
	go server.Serve(l)
	t.Cleanup(func() { server.Close() })
	return httpNode{&fakeNode{}, host, l.Addr().String()}
}

func (n httpNode) DialHTTP(ctx context.Context) (net.Conn, error) {
	return n.host.DialTCP(ctx, n.addr)
}

// The commands that change keyspaces pass --timeout to the node, and map its error
// to an exit code.
func TestKeyspaceAdminCodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for _, args := range [][]string{{"rm"}, {"join"}, {"leave"}, {"allow-drops"}} {
			for answer, want := range map[string]int{
				"": 0, "not_found": codeNotFound, "conflict": codeConflict, "frozen": codeConflict, "denied": codeDenied, "bad_request": codeUsage,
				"needs_eventual": codeError, "unavailable": codeUnavailable, "joining": codeUnavailable, "overloaded": codeUnavailable, "no_quorum": codeUnavailable,
				"timeout": codeTimeout, "unknown_outcome": codeError, "internal": codeError,
			} {
				var query string
				n := newHTTPNode(t, func(w http.ResponseWriter, r *http.Request) {
					query = r.URL.RawQuery
					if answer == "" {
						fmt.Fprintln(w, "{}")
						return
					}
					w.WriteHeader(http.StatusTeapot)
					fmt.Fprintf(w, `{"error":{"code":%q,"message":"because"}}`, answer)
				})
				r := fakeRun(t, n, "", append(append([]string{"keyspace"}, args...), "net", "--timeout", "40s")...)
				if r.code != want || query != "timeout=40s" || answer != "" && !strings.Contains(r.stderr, "because") {
					t.Errorf("%v, %q: %+v, query %q; want code %d", args, answer, r, query, want)
				}
			}
		}
		hangs := make(chan struct{})
		n := newHTTPNode(t, func(http.ResponseWriter, *http.Request) { <-hangs })
		defer close(hangs)
		if r := fakeRun(t, n, "", "keyspace", "rm", "net", "--timeout", "50ms"); r.code != codeError || !strings.Contains(r.stderr, "outcome unknown") {
			t.Errorf("a node that hangs: %+v", r)
		}
	})
}

func TestKeyspaceRemoveAsksOnTerminal(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		addr := "--addr=" + bed.startServer("host-1").http
		bed.must("keyspace", "create", "ready", "--mode", "strong", "--timeout", "60s", addr)
		for _, ks := range []string{"a", "b", "c"} {
			bed.must("put", ks+"/k", "v", addr)
		}
		bed.command("keyspace", "rm", "a", addr).typing("y").run().expect(t, codeError, "with its 1 key", "nothing was changed")
		bed.must("get", "a/k", addr)
		bed.command("keyspace", "rm", "a", addr).typing("a").run().expect(t, codeOK, "a: removed")
		bed.command("keyspace", "rm", "b", "--yes", addr).typing("").run().expect(t, codeOK, "b: removed")
		bed.meshkv("keyspace", "rm", "c", addr).expect(t, codeOK, "c: removed") // scripts are not asked
	})
}
