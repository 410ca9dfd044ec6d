package raftnet_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/meshkv/meshkv/consensus/raftnet"
	"github.com/meshkv/meshkv/consensus/streams"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// A fixture is two nodes, "a" and "b", each with a replica of group "g".
type fixture struct {
	t       *testing.T
	network *testnet.Network
	a, b    *raftnet.Member
	stopB   func()
	over    chan struct{} // closed at the end of the test
}

// run runs test in virtual time and then stops both nodes; synctest reports leaked
// goroutines.
func run(t *testing.T, test func(t *testing.T, r *fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r := &fixture{t: t, network: testnet.New(1), over: make(chan struct{})}
		var stopA func()
		r.a, stopA = r.node("a")
		r.b, r.stopB = r.node("b")
		test(t, r)
		close(r.over)
		r.stopB()
		stopA()
	})
}

// node starts a node, and returns its replica's transport and a function that stops the
// node.
func (r *fixture) node(name string) (*raftnet.Member, func()) {
	r.t.Helper()
	ln, err := r.network.Host(name).Listen()
	if err != nil {
		r.t.Fatal(err)
	}
	mux := streams.New(ln, r.network.Host(name).Dial)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { _ = mux.Run(ctx) })
	wire, err := raftnet.Open(mux, nil)
	if err != nil {
		r.t.Fatal(err)
	}
	m, err := wire.Member("g", name)
	if err != nil {
		r.t.Fatal(err)
	}
	return m, sync.OnceFunc(func() {
		for range 2 {
			if err := errors.Join(m.Close(), wire.Close()); err != nil {
				r.t.Error(err)
			}
		}
		cancel()
		running.Wait()
	})
}

// serve stands in for Raft on "b": it responds to each RPC with the result of answer
// until the test ends.
func (r *fixture) serve(answer func(rpc raft.RPC) (any, error)) {
	go func() {
		for {
			select {
			case rpc := <-r.b.Consumer():
				rpc.Respond(answer(rpc))
			case <-r.over:
				return
			}
		}
	}()
}

func entries(from, n, size int) (logs []*raft.Log) {
	for i := range n {
		logs = append(logs, &raft.Log{Index: uint64(from + i), Term: 3, Data: bytes.Repeat([]byte{byte(from + i)}, size), AppendedAt: time.Unix(1, 0)})
	}
	return logs
}

func request(from, n, size int) *raft.AppendEntriesRequest {
	return &raft.AppendEntriesRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: 3, ID: []byte("a"), Addr: []byte("a")}, Term: 3,
		PrevLogEntry: uint64(from - 1), PrevLogTerm: 3, LeaderCommitIndex: uint64(from - 1), Entries: entries(from, n, size),
	}
}

// A follower is a fake Raft follower. It appends the entries of a request if they
// follow on from its log.
type follower struct {
	mu       sync.Mutex // protects the fields below
	log      [][]byte
	messages int
}

func (f *follower) answer(rpc raft.RPC) (any, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.messages++
	req := rpc.Command.(*raft.AppendEntriesRequest)
	resp := &raft.AppendEntriesResponse{Term: req.Term, LastLog: uint64(len(f.log))}
	if req.PrevLogEntry != uint64(len(f.log)) {
		return resp, nil
	}
	for _, e := range req.Entries {
		f.log = append(f.log, e.Data)
	}
	resp.Success, resp.LastLog = true, uint64(len(f.log))
	return resp, nil
}

// Pipelined requests and their responses arrive in order, whether or not the requests
// are split into chunks.
func TestPipeline(t *testing.T) {
	run(t, func(t *testing.T, r *fixture) {
		f := new(follower)
		r.serve(f.answer)
		var observed []uint64
		r.a.Observe(&raftnet.Observer{Answered: func(_ raft.Server, req *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse, _ error) {
			observed = append(observed, req.PrevLogEntry)
		}, Broken: func(raft.ServerAddress) {}})
		p, err := r.a.AppendEntriesPipeline("b", "b")
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		next := 1
		for _, shape := range []struct{ n, size, pieces int }{{1, 10, 1}, {100, 100, 1}, {0, 0, 1}, {5, 700 << 10, 5}, {1, 3 << 20, 1}, {3, 500 << 10, 2}, {64, 1, 1}} {
			before := f.messages
			if _, err := p.AppendEntries(request(next, shape.n, shape.size), new(raft.AppendEntriesResponse)); err != nil {
				t.Fatal(err)
			}
			ready := <-p.Consumer()
			if err := ready.Error(); err != nil || !ready.Response().Success || ready.Request().PrevLogEntry != uint64(next-1) {
				t.Fatalf("append at %d: %+v, %v", next, ready.Response(), err)
			}
			if n := f.messages - before; n != shape.pieces {
				t.Errorf("%d entries of %d bytes were sent in %d messages, want %d", shape.n, shape.size, n, shape.pieces)
			}
			next += shape.n
		}
		synctest.Wait()
		if len(f.log) != next-1 || len(observed) != 7 {
			t.Fatalf("%d entries, %d observed", len(f.log), len(observed))
		}
		for i, data := range f.log {
			if len(data) == 0 || data[0] != byte(i+1) {
				t.Fatalf("entry %d has the wrong data", i+1)
			}
		}
	})
}

// A pipeline has at most two requests in flight. A third one waits until the RPC
// timeout or until the pipeline is closed.
func TestPipelineWaits(t *testing.T) {
	run(t, func(t *testing.T, r *fixture) {
		p, _ := r.a.AppendEntriesPipeline("b", "b")
		for i := range 2 {
			if _, err := p.AppendEntries(request(i+1, 1, 1), new(raft.AppendEntriesResponse)); err != nil {
				t.Fatal(err)
			}
		}
		begin := time.Now()
		if _, err := p.AppendEntries(request(3, 1, 1), new(raft.AppendEntriesResponse)); err == nil || time.Since(begin) != 2*time.Second {
			t.Fatalf("third request: got %v after %v, want an error after 2s", err, time.Since(begin))
		}
		if _, err := p.AppendEntries(request(3, 1, 1), new(raft.AppendEntriesResponse)); !errors.Is(err, raft.ErrPipelineShutdown) {
			t.Fatalf("request after the timeout: got %v, want ErrPipelineShutdown", err)
		}
		other, _ := r.a.AppendEntriesPipeline("b", "b")
		for i := range 2 {
			if _, err := other.AppendEntries(request(i+1, 1, 1), new(raft.AppendEntriesResponse)); err != nil {
				t.Fatal(err)
			}
		}
		time.AfterFunc(time.Second, func() { _ = other.Close() })
		begin = time.Now()
		if _, err := other.AppendEntries(request(3, 1, 1), new(raft.AppendEntriesResponse)); !errors.Is(err, raft.ErrPipelineShutdown) || time.Since(begin) != time.Second {
			t.Fatalf("closed pipeline: got %v after %v, want ErrPipelineShutdown after 1s", err, time.Since(begin))
		}
	})
}

// A pipeline delivers no responses after the first unsuccessful one.
func TestPipelineStopsAtFirstFailure(t *testing.T) {
	for name, answer := range map[string]func(raft.RPC) (any, error){
		"refused": func(raft.RPC) (any, error) { return &raft.AppendEntriesResponse{Term: 3}, nil },
		"error":   func(raft.RPC) (any, error) { return nil, errors.New("broken") },
		"term":    func(raft.RPC) (any, error) { return &raft.AppendEntriesResponse{Term: 4, Success: true}, nil },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, r *fixture) {
				r.serve(answer)
				p, _ := r.a.AppendEntriesPipeline("b", "b")
				for i := range 2 {
					if _, err := p.AppendEntries(request(i+1, 1, 1), new(raft.AppendEntriesResponse)); err != nil {
						t.Fatal(err)
					}
				}
				synctest.Wait()
				ready := <-p.Consumer()
				if (ready.Error() != nil) != (name == "error") || ready.Response().Success && name != "term" {
					t.Errorf("got %+v, %v", ready.Response(), ready.Error())
				}
				select {
				case ready := <-p.Consumer():
					t.Errorf("unexpected second response %+v", ready.Response())
				default:
				}
				if _, err := p.AppendEntries(request(3, 1, 1), new(raft.AppendEntriesResponse)); !errors.Is(err, raft.ErrPipelineShutdown) {
					t.Errorf("got %v", err)
				}
			})
		})
	}
}

// If the last chunk of a request fails, the response must not report the success of the
// earlier chunks, because Raft reads the response and ignores the error.
func TestPipelineLastChunkFails(t *testing.T) {
	for name, last := range map[string]func(r *fixture) (any, error){
		"error":  func(*fixture) (any, error) { return nil, errors.New("broken") },
		"closed": func(r *fixture) (any, error) { go r.b.Close(); <-r.over; return nil, nil },
		"cut": func(r *fixture) (any, error) {
			r.network.Cut("a", "b")
			return &raft.AppendEntriesResponse{Success: true}, nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, r *fixture) {
				f := new(follower)
				r.serve(func(rpc raft.RPC) (any, error) {
					if f.messages == 1 {
						return last(r)
					}
					return f.answer(rpc)
				})
				p, _ := r.a.AppendEntriesPipeline("b", "b")
				if _, err := p.AppendEntries(request(1, 2, 700<<10), new(raft.AppendEntriesResponse)); err != nil {
					t.Fatal(err)
				}
				ready := <-p.Consumer()
				if ready.Error() == nil || ready.Response().Success || len(f.log) != 1 {
					t.Errorf("%+v, %v: the follower has %d entries", ready.Response(), ready.Error(), len(f.log))
				}
				r.network.Reconnect("a", "b")
			})
		})
	}
}

// The commit index of a chunk never exceeds the index of its last entry.
func TestChunkCapsCommitIndex(t *testing.T) {
	run(t, func(t *testing.T, r *fixture) {
		var commits []uint64
		r.serve(func(rpc raft.RPC) (any, error) {
			commits = append(commits, rpc.Command.(*raft.AppendEntriesRequest).LeaderCommitIndex)
			return &raft.AppendEntriesResponse{Success: true}, nil
		})
		req := request(7, 3, 700<<10)
		req.LeaderCommitIndex = 8
		if err := r.a.AppendEntries("b", "b", req, new(raft.AppendEntriesResponse)); err != nil {
			t.Fatal(err)
		}
		if !slices.Equal(commits, []uint64{7, 8, 8}) {
			t.Errorf("chunks have commit indexes %d, want [7 8 8]", commits)
		}
	})
}

// Every kind of RPC reaches the peer, and its response reaches the sender.
func TestMessages(t *testing.T) {
	run(t, func(t *testing.T, r *fixture) {
		var got []any
		r.serve(func(rpc raft.RPC) (any, error) {
			got = append(got, rpc.Command)
			switch rpc.Command.(type) {
			case *raft.AppendEntriesRequest:
				return &raft.AppendEntriesResponse{Term: 7, LastLog: 8, Success: true}, nil
			case *raft.RequestVoteRequest:
				return &raft.RequestVoteResponse{Term: 7, Granted: true}, nil
			case *raft.RequestPreVoteRequest:
				return &raft.RequestPreVoteResponse{Term: 7, Granted: true}, nil
			case *raft.TimeoutNowRequest:
				return &raft.TimeoutNowResponse{}, nil
			}
			return nil, errors.New("unknown")
		})
		r.b.SetFastHeartbeatHandler(func(req *raft.AppendEntriesRequest) *raft.AppendEntriesResponse {
			if req.Term != 9 {
				return nil
			}
			return &raft.AppendEntriesResponse{Term: 9}
		})
		r.b.SetHeartbeatHandler(func(raft.RPC) { t.Error("Raft's handler was called") })
		header := raft.RPCHeader{ProtocolVersion: 3, ID: []byte("a"), Addr: []byte("a")}
		var appended raft.AppendEntriesResponse
		if err := r.a.AppendEntries("b", "b", request(1, 2, 3), &appended); err != nil || !appended.Success || appended.LastLog != 8 {
			t.Errorf("append: %+v, %v", appended, err)
		}
		for term, want := range map[uint64]uint64{9: 9, 3: 7} {
			if err := r.a.AppendEntries("b", "b", &raft.AppendEntriesRequest{RPCHeader: header, Term: term}, &appended); err != nil || appended.Term != want {
				t.Errorf("heartbeat of term %d: %+v, %v, want term %d", term, appended, err, want)
			}
		}
		var vote raft.RequestVoteResponse
		if err := r.a.RequestVote("b", "b", &raft.RequestVoteRequest{RPCHeader: header, Term: 3}, &vote); err != nil || !vote.Granted || vote.Term != 7 {
			t.Errorf("vote: %+v, %v", vote, err)
		}
		var pre raft.RequestPreVoteResponse
		if err := r.a.RequestPreVote("b", "b", &raft.RequestPreVoteRequest{RPCHeader: header, Term: 3}, &pre); err != nil || !pre.Granted || pre.Term != 7 {
			t.Errorf("pre-vote: %+v, %v", pre, err)
		}
		if err := r.a.TimeoutNow("b", "b", &raft.TimeoutNowRequest{RPCHeader: header}, new(raft.TimeoutNowResponse)); err != nil {
			t.Errorf("timeout now: %v", err)
		}
		done := make(chan error, 1)
		if err := r.a.StartAppend("b", request(1, 0, 0), func(resp *raft.AppendEntriesResponse, err error) {
			if resp.Term != 7 {
				err = fmt.Errorf("%+v", resp)
			}
			done <- err
		}); err != nil {
			t.Fatal(err)
		}
		if err := <-done; err != nil {
			t.Errorf("started append: %v", err)
		}
		if len(got) != 6 { // the fast handler answered one heartbeat
			t.Errorf("%d requests reached Raft, want 6", len(got))
		}
	})
}

// An RPC to a missing replica fails immediately, with an error that Raft does not
// mistake for a granted pre-vote.
func TestMissingReplica(t *testing.T) {
	run(t, func(t *testing.T, r *fixture) {
		check := func(what string) {
			t.Helper()
			begin := time.Now()
			err := r.a.RequestPreVote("b", "b", &raft.RequestPreVoteRequest{Term: 3}, new(raft.RequestPreVoteResponse))
			if err == nil || strings.Contains(err.Error(), "unexpected command") || time.Since(begin) > 0 {
				t.Errorf("%s: %v after %v", what, err, time.Since(begin))
			}
			if err := r.a.AppendEntries("b", "b", request(1, 1, 1), new(raft.AppendEntriesResponse)); err == nil {
				t.Errorf("%s: append", what)
			}
		}
		if err := r.b.Close(); err != nil {
			t.Fatal(err)
		}
		check("closed")
		r.stopB()
		check("no node")
	})
}

// Requests in flight fail when the follower closes, its node stops, or the network is
// partitioned.
func TestInFlightAppendsFail(t *testing.T) {
	for name, end := range map[string]func(*fixture){
		"closed": func(r *fixture) { _ = r.b.Close() },
		"gone":   func(r *fixture) { r.stopB() },
		"cut":    func(r *fixture) { r.network.Cut("a", "b") },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, r *fixture) {
				broken := 0
				var last error
				r.a.Observe(&raftnet.Observer{Answered: func(_ raft.Server, _ *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse, err error) {
					last = err
				}, Broken: func(raft.ServerAddress) { broken++ }})
				p, _ := r.a.AppendEntriesPipeline("b", "b")
				if _, err := p.AppendEntries(request(1, 1, 1), new(raft.AppendEntriesResponse)); err != nil {
					t.Fatal(err)
				}
				<-r.b.Consumer() // Raft receives the request and never responds
				if _, err := p.AppendEntries(request(2, 1, 1), new(raft.AppendEntriesResponse)); err != nil {
					t.Fatal(err)
				}
				begin := time.Now()
				end(r)
				ready := <-p.Consumer()
				synctest.Wait()
				if took := time.Since(begin); ready.Error() == nil || last == nil || took > 2*time.Second || (broken == 1) != (name != "closed") {
					t.Errorf("got %v after %v, %d broken", ready.Error(), took, broken)
				}
				r.network.Reconnect("a", "b")
			})
		})
	}
}

// Appends that overflow the queue are rejected and counted. The queued ones still
// succeed.
func TestAppendQueueIsBounded(t *testing.T) {
	run(t, func(t *testing.T, r *fixture) {
		refused, ok := 0, 0
		for i := range 40 {
			err := r.a.StartAppend("b", request(i+1, 0, 0), func(_ *raft.AppendEntriesResponse, err error) {
				if err != nil {
					refused++
				} else {
					ok++
				}
			})
			if err != nil {
				t.Fatal(err)
			}
		}
		synctest.Wait() // one request is with Raft, and 32 are queued
		if refused != 7 || r.b.Refused.Load() != 7 {
			t.Fatalf("%d refused, %d counted", refused, r.b.Refused.Load())
		}
		r.serve(func(raft.RPC) (any, error) { return &raft.AppendEntriesResponse{Success: true}, nil })
		synctest.Wait()
		if ok != 33 {
			t.Fatalf("%d appends succeeded, want 33", ok)
		}
	})
}

// A slowReader yields n bytes, step bytes at a time, and sleeps before each read.
type slowReader struct {
	n, step int
	every   time.Duration
}

func (s *slowReader) Read(b []byte) (int, error) {
	if s.n == 0 {
		return 0, io.EOF
	}
	time.Sleep(s.every)
	n := min(s.step, s.n, len(b))
	s.n -= n
	return n, nil
}

// A slow snapshot arrives intact, and does not block other messages.
func TestSnapshot(t *testing.T) {
	const size = 100
	run(t, func(t *testing.T, r *fixture) {
		var data []byte
		var req *raft.InstallSnapshotRequest
		r.serve(func(rpc raft.RPC) (any, error) {
			req = rpc.Command.(*raft.InstallSnapshotRequest)
			data, _ = io.ReadAll(rpc.Reader)
			time.Sleep(5 * time.Minute) // simulate a slow restore
			return &raft.InstallSnapshotResponse{Term: 3, Success: true}, nil
		})
		r.b.SetFastHeartbeatHandler(func(*raft.AppendEntriesRequest) *raft.AppendEntriesResponse {
			return &raft.AppendEntriesResponse{Success: true}
		})
		done := make(chan error, 1)
		var resp raft.InstallSnapshotResponse
		go func() {
			done <- r.a.InstallSnapshot("b", "b", &raft.InstallSnapshotRequest{SnapshotVersion: 1, Term: 3, LastLogIndex: 9, Size: size, Configuration: []byte("c")}, &resp, &slowReader{size, 1, 20 * time.Second})
		}()
		time.Sleep(time.Minute)
		begin := time.Now()
		if err := r.a.AppendEntries("b", "b", &raft.AppendEntriesRequest{Term: 3}, new(raft.AppendEntriesResponse)); err != nil || time.Since(begin) > 0 {
			t.Errorf("heartbeat during the snapshot: %v after %v", err, time.Since(begin))
		}
		if err := <-done; err != nil || !resp.Success || len(data) != size || req.LastLogIndex != 9 || string(req.Configuration) != "c" {
			t.Fatalf("got %+v, %v: %+v with %d bytes", resp, err, req, len(data))
		}
	})
}

// A stalled snapshot transfer fails at both ends.
func TestStalledSnapshot(t *testing.T) {
	for name, at := range map[string]func(r *fixture){
		"cut":    func(r *fixture) { r.network.Cut("a", "b") },
		"closed": func(r *fixture) { _ = r.b.Close() },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, r *fixture) {
				read := make(chan error, 1)
				r.serve(func(rpc raft.RPC) (any, error) {
					_, err := io.ReadAll(rpc.Reader)
					read <- err
					return nil, err
				})
				done := make(chan error, 1)
				go func() {
					done <- r.a.InstallSnapshot("b", "b", &raft.InstallSnapshotRequest{SnapshotVersion: 1, Term: 3, Size: 10 << 20}, new(raft.InstallSnapshotResponse), &slowReader{10 << 20, 32 << 10, time.Second})
				}()
				time.Sleep(10 * time.Second)
				begin := time.Now()
				at(r)
				if err := <-read; err == nil {
					t.Error("the receiver read the snapshot without an error")
				}
				if err := <-done; err == nil || time.Since(begin) > 6*time.Minute {
					t.Errorf("the sender: %v after %v", err, time.Since(begin))
				}
				r.network.Reconnect("a", "b")
			})
		})
	}
}

// If the snapshot data is shorter than announced, the sender returns an error and
// nothing is installed.
func TestShortSnapshot(t *testing.T) {
	run(t, func(t *testing.T, r *fixture) {
		read := make(chan int, 1)
		r.serve(func(rpc raft.RPC) (any, error) {
			b, err := io.ReadAll(rpc.Reader)
			read <- len(b)
			return nil, err
		})
		err := r.a.InstallSnapshot("b", "b", &raft.InstallSnapshotRequest{SnapshotVersion: 1, Size: 10}, new(raft.InstallSnapshotResponse), strings.NewReader("short"))
		if !errors.Is(err, io.EOF) || <-read != 5 {
			t.Fatalf("got %v", err)
		}
	})
}

// The window of a pipeline grows with the round-trip time, but never beyond what the
// follower can queue.
func TestPipelineWindowFollowsRoundTrip(t *testing.T) {
	for rtt, want := range map[time.Duration]int{time.Millisecond: 2, 80 * time.Millisecond: 10, time.Minute: 24} {
		run(t, func(t *testing.T, r *fixture) {
			p, _ := r.a.AppendEntriesPipeline("b", "b")
			p.(*raftnet.Pipeline).SetRoundTrip(rtt)
			sent := 0
			for ; sent < 100; sent++ {
				if _, err := p.AppendEntries(request(sent+1, 1, 1), new(raft.AppendEntriesResponse)); err != nil {
					break
				}
			}
			if refused := r.b.Refused.Load(); sent != want || refused > 0 {
				t.Errorf("round trip of %v: %d requests in flight and %d refused, want %d and 0", rtt, sent, refused, want)
			}
		})
	}
}

// A large append may take longer than a small one.
func TestTimeoutGrowsWithSize(t *testing.T) {
	for size, wantOK := range map[int]bool{100: false, 1 << 20: true} {
		run(t, func(t *testing.T, r *fixture) {
			r.serve(func(raft.RPC) (any, error) {
				time.Sleep(5 * time.Second)
				return &raft.AppendEntriesResponse{Success: true}, nil
			})
			if err := r.a.AppendEntries("b", "b", request(1, 1, size), new(raft.AppendEntriesResponse)); (err == nil) != wantOK {
				t.Errorf("append of %d bytes that takes 5 s: got %v, want success: %v", size, err, wantOK)
			}
			time.Sleep(5 * time.Second) // let the follower finish
		})
	}
}
