package node_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

func TestWaitReady(t *testing.T) {
	t.Parallel()
	for _, route := range []string{"embedded", "remote"} {
		t.Run(route, func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				a := cluster.Start(node.Config{Name: "a"})
				mustPut(t, open(t, a, "ks"), "k", "v", nil)
				seed := a.Node.MeshAddr()
				a.Stop()
				b := cluster.Start(node.Config{Name: "b", Join: []string{seed}})
				waitReady, closeIt := b.Node.WaitReady, b.Stop
				if route == "remote" {
					c := b.Client(nil)
					waitReady, closeIt = c.WaitReady, func() { c.Close() }
					b.Stop()
					if err := waitReady(within(t, time.Minute)); !errors.Is(err, context.DeadlineExceeded) {
						t.Fatalf("while the node is down: got %v", err)
					}
					b.Start()
				}
				err := waitReady(within(t, time.Minute))
				if !errors.Is(err, client.ErrUnavailable) || !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), seed) {
					t.Fatalf("while the seed is down: got %v", err)
				}
				a.Start()
				if err := waitReady(t.Context()); err != nil {
					t.Fatal(err)
				}
				if e, err := open(t, b, "ks").Get(t.Context(), "k", &client.GetOptions{Local: true}); string(e.Value) != "v" {
					t.Errorf("the ready node has %q, %v", e.Value, err)
				}
				closeIt()
				if err := waitReady(t.Context()); !errors.Is(err, client.ErrClosed) {
					t.Errorf("after closing: got %v", err)
				}
			})
		})
	}
}

// A lone server without BootstrapServers can never form a Raft group, and says so at once.
func TestServerWithoutBootstrap(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := cluster.Start(node.Config{Name: "s1", Server: true})
		spec := client.KeyspaceSpec{Name: "jobs", Mode: client.StrongMode}
		for want, c := range map[string]client.Cluster{"Config.BootstrapServers to s1": s.Node, "--bootstrap-servers to s1": s.Client(nil)} {
			start := time.Now()
			err := c.CreateKeyspace(within(t, time.Minute), spec)
			if !errors.Is(err, client.ErrNoQuorum) || !strings.Contains(err.Error(), want) || time.Since(start) > time.Second {
				t.Errorf("got %v after %v, want %q at once", err, time.Since(start), want)
			}
		}

		// Once the server has bootstrapped, it no longer needs the list.
		for _, list := range [][]string{{"s1"}, nil} {
			s.Config.BootstrapServers = list
			s.Restart()
			if err := s.Node.CreateKeyspace(within(t, time.Minute), spec); err != nil {
				t.Errorf("with BootstrapServers %v: %v", list, err)
			}
		}
	})
}

type service struct {
	Host string
	Port int
}

// Undecodable values are reported, and end neither a listing, nor a watch, nor a map.
func TestTypedValues(t *testing.T) {
	t.Parallel()
	for name, codec := range map[string]client.Codec{"json": nil, "msgpack": client.MsgpackCodec{}} {
		for _, keyspace := range []string{"eventual", "strong"} {
			t.Run(name+"/"+keyspace, func(t *testing.T) {
				nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
					testTyped(t, openAt(t, startServer(t, cluster).Client(nil), keyspace), codec)
				})
			})
		}
	}
}

func testTyped(t *testing.T, ks client.Keyspace, codec client.Codec) {
	ctx := within(t, time.Minute)
	typed := client.NewTyped[service](ks, codec)
	undecodable := func(err error) bool {
		bad, ok := errors.AsType[*client.DecodeError](err)
		return ok && bad.Entry.Key == "s/1" && string(bad.Entry.Value) == "garbage"
	}
	w := must(typed.Watch(ctx, "s/", nil))
	defer w.Close()
	if ev := must(w.Next(ctx)); ev.Type != client.EventSynced {
		t.Fatalf("first event: got %+v", ev)
	}
	changes, failures := make(chan client.TypedMapChange[service], 8), make(chan error, 8)
	m := typed.Map("s/", &client.TypedMapOptions[service]{
		OnChange: func(c client.TypedMapChange[service]) { changes <- c },
		OnError:  func(err error) { failures <- err },
	})
	defer m.Close()
	<-m.Synced()

	web := service{"web", 80}
	must(typed.Put(ctx, "s/1", web, nil))
	if ev, c := must(w.Next(ctx)), <-changes; ev.Type != client.EventPut || ev.Entry.Value != web || c.Prev != nil || c.Next.Value != web {
		t.Errorf("put: got %+v and %+v", ev, c)
	}
	mustPut(t, ks, "s/1", "garbage", nil)
	if ev, c := must(w.Next(ctx)), <-changes; ev.Type != client.EventUndecodable || !undecodable(ev.Err) || c.Prev.Value != web || c.Next != nil || !undecodable(<-failures) {
		t.Errorf("undecodable put: got %+v and %+v", ev, c)
	}
	must(typed.Put(ctx, "s/2", web, nil))
	if ev, c := must(w.Next(ctx)), <-changes; ev.Entry.Key != "s/2" || ev.Entry.Value != web || c.Key != "s/2" {
		t.Errorf("put after an undecodable one: got %+v and %+v", ev, c)
	}

	get := func(key string) (client.TypedEntry[service], error) { return typed.Get(ctx, key, nil) }
	for _, get := range []func(string) (client.TypedEntry[service], error){get, m.Get} {
		if e, err := get("s/1"); !undecodable(err) || e.Version.IsZero() {
			t.Errorf("get an undecodable value: got %+v, %v", e, err)
		}
		if e, err := get("s/2"); err != nil || e.Value != web {
			t.Errorf("get: got %+v, %v", e, err)
		}
		if _, err := get("s/3"); !errors.Is(err, client.ErrNotFound) {
			t.Errorf("get a missing key: got %v", err)
		}
	}
	for i, list := range []func(func(client.TypedEntry[service], error) bool){typed.List(ctx, "s/", nil), m.Range("s/")} {
		var errs []error
		for _, err := range list {
			errs = append(errs, err)
		}
		if len(errs) != 2 || !undecodable(errs[0]) || errs[1] != nil {
			t.Errorf("listing %d: got errors %v", i, errs)
		}
	}
	for _, err := range typed.List(ctx, "s/", &client.ListOptions{KeysOnly: true}) {
		if err != nil {
			t.Errorf("list keys: %v", err)
		}
	}

	must(typed.Delete(ctx, "s/1", nil)) // OnChange has already reported this key as absent
	must(typed.Delete(ctx, "s/2", nil))
	if ev, c := must(w.Next(ctx)), <-changes; ev.Type != client.EventDelete || ev.Prev != nil || c.Key != "s/2" || c.Prev.Value != web || c.Next != nil {
		t.Errorf("delete: got %+v and %+v", ev, c)
	}
	if _, err := client.NewTyped[chan int](ks, codec).Put(ctx, "c", make(chan int), nil); !errors.Is(err, client.ErrBadRequest) {
		t.Errorf("put a channel: got %v", err)
	}
	if _, err := client.CounterOf(ks, "counter").Add(ctx, 1); err == nil { // strong keyspaces have no counters
		if _, err := get("counter"); !errors.Is(err, client.ErrWrongType) {
			t.Errorf("get a counter: got %v", err)
		}
	}
}
