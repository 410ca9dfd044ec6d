package commands

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// onceStrong calls write with the keyspace "ks" as soon as m knows it as a strong one. The result waits for that call.
func onceStrong(t *testing.T, m *nodetest.Machine, write func(client.Keyspace)) (wait func()) {
	var writer sync.WaitGroup
	writer.Go(func() {
		for end := time.Now().Add(time.Minute); !m.Node.IsStrong("ks"); time.Sleep(time.Millisecond) {
			if time.Now().After(end) {
				t.Error("ks has not become strong")
				return
			}
		}
		write(client.NewKeyspace(m.Client(nil), "ks"))
	})
	return writer.Wait
}

// A client writes after the restore has found the keyspace empty, and just before it writes the keys.
func TestRestoreKeepsWriteThatRacesWithIt(t *testing.T) {
	for source, restore := range map[string]func(ctx context.Context, c *bulk.Conn, file string) (*backup.Report, error){
		"removal": func(ctx context.Context, c *bulk.Conn, _ string) (*backup.Report, error) {
			return backup.RestoreRemoved(ctx, c, "ks", backup.RemovedOptions{})
		},
		"file": func(ctx context.Context, c *bulk.Conn, file string) (*backup.Report, error) {
			r, err := backup.OpenRestore(bulk.Input{Path: file}, backup.RestoreOptions{})
			if err != nil {
				return nil, err
			}
			defer r.Close()
			return r.Run(ctx, c)
		},
	} {
		t.Run(source, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				m := bed.singleServer("s1")
				server, file := shell{bed, m}, filepath.Join(t.TempDir(), "backup")
				server.do("keyspace create ks --mode strong", "put ks/a old", "put ks/owner old", "backup "+file, "keyspace rm ks")
				var raced atomic.Bool
				conn := &bulk.Conn{Caller: callHook{m.Client(nil), func(c *client.Call) {
					if c.Op != client.OpStrong || !c.Changes() || raced.Swap(true) {
						return
					}
					if _, err := client.NewKeyspace(m.Client(nil), "ks").Put(t.Context(), "owner", []byte("new"), &client.PutOptions{IfAbsent: true}); err != nil {
						t.Errorf("put: %v", err)
					}
				}}}
				if _, err := restore(t.Context(), conn, file); err != nil {
					t.Fatal(err)
				}
				server.values("a=old owner=new")
			})
		})
	}
}

func TestWritesWaitWhileKeysOfStubMove(t *testing.T) {
	for name, writer := range map[string]int{"at the same server": 0, "at another server": 1, "at an agent": 3} {
		t.Run(name, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				all := bed.cluster.Form(nodetest.Shape{Servers: 3, Agents: 1})
				server := shell{bed, all[0]}
				server.do("keyspace create ks --mode strong", "put ks/a old", "keyspace rm ks")
				nodetest.Settle(time.Second)
				server.do("put ks/owner first --acks all", "put ks/temp 1 --acks all")
				start := time.Now()
				waitForDelete := onceStrong(t, all[writer], func(ks client.Keyspace) {
					if d, err := ks.Delete(t.Context(), "temp", nil); err != nil || !d.Deleted {
						t.Errorf("delete: got %+v, %v; want the key deleted", d, err)
					}
				})
				waitForPut := onceStrong(t, all[writer], func(ks client.Keyspace) {
					if _, err := ks.Put(t.Context(), "owner", []byte("second"), &client.PutOptions{IfAbsent: true}); !errors.Is(err, client.ErrConflict) {
						t.Errorf("put if absent: got %v, want ErrConflict", err)
					}
				})
				server.do("keyspace restore ks --wins missing")
				waitForDelete()
				waitForPut()
				if took := time.Since(start); took > 4*time.Second {
					t.Errorf("the restore and the writes took %v", took)
				}
				server.values("a=old owner=first")
			})
		})
	}
}

func TestWaitingWriteDoesNotAbortRestoreOverEmptyStub(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		m := bed.singleServer("s1")
		server := shell{bed, m}
		server.do("keyspace create ks --mode strong", "put ks/a old", "keyspace rm ks", "put ks/b 1", "del ks/b")
		m.Disk.SetDelay(20 * time.Millisecond)
		wait := onceStrong(t, m, func(ks client.Keyspace) {
			if _, err := ks.Put(t.Context(), "b", []byte("2"), nil); err != nil {
				t.Error(err)
			}
		})
		waitForStraggler := onceStrong(t, m, func(client.Keyspace) {
			time.Sleep(200 * time.Millisecond)
			if _, err := client.NewKeyspace(m.Client(nil), "ks"+client.EventualSuffix).Put(t.Context(), "c", []byte("3"), nil); err != nil {
				t.Error(err)
			}
		})
		server.do("keyspace restore ks")
		wait()
		waitForStraggler()
		server.values("a=old b=2 c=3")
	})
}

func TestWritesResumeAfterInterruptedMove(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		m := bed.singleServer("s1")
		server := shell{bed, m}
		server.do("keyspace create ks --mode strong", "keyspace rm ks", "put ks/a stub")
		m.SkewClock(2 * time.Hour) // the wait must not depend on the wall clock
		if _, err := m.Node.StartEpoch(t.Context(), client.KeyspaceSpec{Name: "ks", Mode: client.StrongMode}, client.EpochOptions{Shadow: true}); err != nil {
			t.Fatal(err)
		}
		m.SkewClock(0)
		server.expect("put ks/b 1 --timeout 1s", codeUnavailable, "being restored")
		nodetest.Settle(10 * time.Second)
		server.do("put ks/b 1 --timeout 1s")
	})
}

func TestStubThatAppearsAfterRestoreKeepsItsValues(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Servers: 1, Agents: 1})
		server, agent := shell{bed, all[0]}, shell{bed, all[1]}
		server.do("keyspace create ks --mode strong", "put ks/a old", "put ks/b old", "keyspace rm ks")
		nodetest.Settle(time.Second)
		server.m.Stop()
		agent.do("put ks/a stub --durable", "put ks/b stub --durable")
		agent.m.Stop()
		server.m.Start()
		nodetest.Settle(20 * time.Second)
		server.do("keyspace restore ks", "put ks/b newest")
		agent.m.Start()
		nodetest.Settle(20 * time.Second)
		out := server.expect("keyspace restore ks --wins missing", codeOK, `skipped "a": .* stays in ks~eventual`)
		if strings.Contains(out.stderr, `skipped "b"`) {
			t.Errorf("a value that a client has replaced is listed:\n%s", out.stderr)
		}
		server.values("a=old b=newest")
		server.expect("get ks~eventual/a", codeOK, "stub")
	})
}
