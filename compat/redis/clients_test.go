//go:build integration && linux

package redis

import (
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"

	"github.com/meshkv/meshkv/compat/internal/suite"
	"github.com/meshkv/meshkv/internal/testutil/agents"
)

var modes = map[string]int{"eventual": eventualDB, "strong": strongDB}

func TestDjango(t *testing.T) {
	t.Parallel()
	args, err := pythonCommand("python/django_clients.py")
	checkInstalled(t, err)
	onBoth(t, func(t *testing.T, c *cluster) {
		if out, err := exec.CommandContext(t.Context(), args[0], args[1], c.url(0, strongDB), c.url(1, strongDB), c.url(2, strongDB)).CombinedOutput(); err != nil {
			t.Errorf("%v\n%s", err, out)
		}
	})
}

// Each user logs out at one agent while requests at the others refresh the session's TTL.
func TestConnectRedisNeverUndoesLogout(t *testing.T) {
	t.Parallel()
	for mode, db := range modes {
		t.Run(mode, func(t *testing.T) {
			base := npmBridge.open(t)
			onBoth(t, func(t *testing.T, c *cluster) {
				visit := func(agent int, page string, cookie ...string) (string, error) {
					return httpGet(base+"session/"+page+"?url="+url.QueryEscape(c.url(agent%members, db)), cookie...)
				}
				everywhere := func(cookie, want string) error {
					for agent := range members {
						if got, err := visit(agent, "whoami", cookie); got != want {
							return fmt.Errorf("at agent %d, the user is %q (error: %v), want %q", agent, got, err, want)
						}
					}
					return nil
				}
				cookies := make([]string, 20)
				for user := range cookies {
					cookie, err := visit(user, "login")
					check(t, err)
					suite.Await(t, "the login", func() error { return everywhere(cookie, "user") })
					var errs [members]error
					var wg sync.WaitGroup
					for i, page := range [members]string{"whoami", "logout", "whoami"} {
						wg.Go(func() { _, errs[i] = visit(user+i, page, cookie) })
					}
					wg.Wait()
					check(t, errors.Join(errs[:]...))
					cookies[user] = cookie
				}
				for _, cookie := range cookies {
					suite.Await(t, "the logout", func() error { return everywhere(cookie, "anonymous") })
				}
			})
		})
	}
}

// With default options, rueidis uses RESP3 and caches replies until the server invalidates them.
func TestRueidis(t *testing.T) {
	t.Parallel()
	for mode, db := range modes {
		t.Run(mode, func(t *testing.T) {
			onBoth(t, func(t *testing.T, c *cluster) {
				var clients [members]rueidis.Client
				for i := range clients {
					var err error
					clients[i], err = rueidis.NewClient(rueidis.ClientOption{InitAddress: []string{c.addrs[i]}, SelectDB: db})
					check(t, err)
					defer clients[i].Close()
				}
				ctx, key := t.Context(), "rueidis/"+mode
				for i, writer := range clients {
					want := strconv.Itoa(i)
					check(t, writer.Do(ctx, writer.B().Set().Key(key).Value(want).Build()).Error())
					for _, reader := range clients {
						suite.Await(t, "the new value", func() error {
							reply := reader.DoCache(ctx, reader.B().Get().Key(key).Cache(), time.Hour)
							if got, err := reply.ToString(); got != want || !reply.IsCacheHit() {
								return fmt.Errorf("got %q (cached: %v, error: %v), want %q from the cache", got, reply.IsCacheHit(), err, want)
							}
							return nil
						})
					}
				}
			})
		})
	}
}

// A script that never ends is stopped and undone, while other clients use its key.
func TestRunawayScript(t *testing.T) {
	t.Parallel()
	c, err := meshkv() // Redis would never finish
	check(t, err)
	clients, ctx := c.clients(t, strongDB), t.Context()
	stopped := make(chan error, 1)
	go func() {
		stopped <- clients[0].Eval(ctx, `redis.call("SET", KEYS[1], -1) while true do end`, []string{"runaway"}).Err()
	}()
	for want, last := 1, false; !last; want++ {
		last = len(stopped) > 0
		if got, err := clients[want%members].Eval(ctx, `return redis.call("INCR", KEYS[1])`, []string{"runaway"}).Int(); got != want {
			t.Fatalf("got %d, %v; want %d", got, err, want)
		}
	}
	if err := <-stopped; err == nil || !strings.Contains(err.Error(), "the script was stopped") {
		t.Errorf("got %v, want the script to be stopped", err)
	}
}

// TestScriptReplies checks the replies that the tests of internal/endpoint/redis/lua expect.
func TestScriptReplies(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("../../internal/endpoint/redis/lua/testdata/replies.txt")
	check(t, err)
	onBoth(t, func(t *testing.T, c *cluster) {
		rdb := goredis.NewClient(&goredis.Options{Addr: c.addrs[0], DB: strongDB, Protocol: 2, ReadTimeout: agents.Timeout})
		defer rdb.Close()
		for line := range strings.Lines(string(text)) {
			source, want, ok := strings.Cut(strings.TrimSpace(line), " --> ")
			if !ok {
				continue
			}
			reply, err := rdb.Eval(t.Context(), source, []string{"k"}, "v").Result()
			got := formatReply(reply)
			if err != nil && !errors.Is(err, goredis.Nil) {
				got = "error: " + err.Error()
			}
			if part, fails := strings.CutPrefix(want, "error: "); got != want && !(fails && err != nil && strings.Contains(got, part)) {
				t.Errorf("%s\n got %s\nwant %s", source, got, want)
			}
		}
	})
}

func formatReply(reply any) string {
	switch reply := reply.(type) {
	case nil:
		return "nil"
	case string:
		return strconv.Quote(reply)
	case []any:
		items := make([]string, len(reply))
		for i := range items {
			items[i] = formatReply(reply[i])
		}
		return fmt.Sprint(items)
	}
	return fmt.Sprint(reply)
}
