package api

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/client/clienttest"
	"github.com/meshkv/meshkv/client/wire"
	"github.com/meshkv/meshkv/internal/base/stream"
)

// start serves b on the network of t until the test ends.
func start(t testing.TB, b Backend, o Options) (*Server, string) {
	t.Helper()
	ln := listen(t)
	return serveOn(t, ln, b, o), ln.Addr().String()
}

func serveOn(t testing.TB, ln net.Listener, b Backend, o Options) *Server {
	t.Helper()
	s := NewServer(b, o)
	served := make(chan error, 1)
	go func() { served <- s.Serve(ln) }()
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		if err := s.Shutdown(ctx); err != nil {
			t.Errorf("Shutdown: %v", err)
		}
		if err := <-served; err != nil {
			t.Errorf("Serve: %v", err)
		}
	})
	return s
}

func dial(t testing.TB, addr string, o *client.DialOptions) *client.Client {
	t.Helper()
	var opts client.DialOptions
	if o != nil {
		opts = *o
	}
	if opts.Dialer == nil {
		opts.DialTo = loopbackOf(t).DialTCP
	}
	c, err := client.Dial(t.Context(), addr, &opts)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func TestConformanceWithSmallWindow(t *testing.T) {
	for _, c := range clienttest.ClusterCases() {
		t.Run(c.Name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, addr := start(t, newCluster(t, 0x1234), Options{MaxInflight: 2})
				c.Test(t, dial(t, addr, &client.DialOptions{WatchBuffer: 1}))
			})
		})
	}
}

func TestErrorsSurviveTheProtocol(t *testing.T) {
	for _, f := range errorClasses {
		if f.err == nil || f.err == client.ErrClosed || f.err == context.DeadlineExceeded {
			continue
		}
		t.Run(f.code, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, addr := start(t, failing{newCluster(t, 1), fmt.Errorf("here is why: %w", f.err)}, Options{})
				c := dial(t, addr, nil)
				_, err := c.Members(t.Context())
				if !errors.Is(err, f.err) || !strings.Contains(err.Error(), "here is why") {
					t.Errorf("got %v, want %v", err, f.err)
				}
			})
		})
	}
}

// Both protocols report how many members acknowledged a write.
func TestWriteConcernSurvivesTheProtocols(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, addr := start(t, failing{newCluster(t, 1), fmt.Errorf("put: %w", &client.WriteConcernError{Acked: 2, Want: 3})}, Options{})
		_, err := dial(t, addr, nil).Members(t.Context())
		var c *client.WriteConcernError
		if !errors.As(err, &c) || !errors.Is(err, client.ErrWriteConcern) || c.Acked != 2 || c.Want != 3 {
			t.Errorf("native: %v", err)
		}
		if resp, body := exchange(t, addr, "GET", "/v1/members", ""); resp.StatusCode != 503 || !strings.Contains(body, `"acked":2,"want":3`) {
			t.Errorf("HTTP: %d %s", resp.StatusCode, body)
		}
	})
}

// failing is a backend whose Members method returns an error.
type failing struct {
	*cluster
	err error
}

func (f failing) Members(context.Context) ([]client.Member, error) { return nil, f.err }

func TestStatusSurvivesTheProtocol(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newCluster(t, 7)
		_, addr := start(t, b, Options{})
		c := dial(t, addr, nil)
		want, _ := b.Status(t.Context())
		got, err := c.Status(t.Context())
		if err != nil || fmt.Sprintf("%+v", got) != fmt.Sprintf("%+v", want) {
			t.Errorf("Status: got %+v, %v; want %+v", got, err, want)
		}
		wantMembers, _ := b.Members(t.Context())
		members, err := c.Members(t.Context())
		if err != nil || fmt.Sprintf("%+v", members) != fmt.Sprintf("%+v", wantMembers) {
			t.Errorf("Members: got %+v, %v; want %+v", members, err, wantMembers)
		}
		b.openConflict("two")
		k, _ := c.Keyspace(t.Context(), "two")
		e, err := k.Get(t.Context(), "a", &client.GetOptions{Siblings: true})
		if err != nil || len(e.Siblings) != 1 || string(e.Siblings[0].Value) != "older" {
			t.Errorf("siblings: got %+v, %v", e, err)
		}
		if err := c.Leave(t.Context()); err != nil || !b.hasLeft() {
			t.Errorf("Leave: %v, left %v", err, b.hasLeft())
		}
	})
}

func TestWriteOutcomes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newCluster(t, 1)
		_, addr := start(t, b, Options{})
		c := dial(t, addr, nil)
		k, _ := c.Keyspace(t.Context(), "k")
		open := b.shut()
		defer open()

		short, cancel := context.WithTimeout(t.Context(), 30*time.Millisecond)
		defer cancel()
		if _, err := k.Put(short, "a", nil, nil); !errors.Is(err, client.ErrUnknownOutcome) {
			t.Errorf("Put past its deadline: got %v", err)
		}
		cancelled, cancelNow := context.WithCancel(t.Context())
		cancelNow()
		if _, err := k.Put(cancelled, "a", nil, nil); !errors.Is(err, context.Canceled) || errors.Is(err, client.ErrUnknownOutcome) {
			t.Errorf("Put that was never sent: got %v", err)
		}
	})
}

// rawConn is a native connection without the client library.
type rawConn struct {
	net.Conn
	r *bufio.Reader
}

func rawDial(t testing.TB, addr string) rawConn {
	t.Helper()
	nc, err := loopbackOf(t).DialTCP(t.Context(), addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { nc.Close() })
	nc.SetDeadline(time.Now().Add(10 * time.Second))
	fmt.Fprintf(nc, "GET %s HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n", wire.Path, wire.Protocol)
	r := bufio.NewReader(nc)
	for {
		line, err := r.ReadString('\n')
		if err != nil {
			t.Fatal(err)
		}
		if line == "\r\n" {
			return rawConn{nc, r}
		}
	}
}

func (c rawConn) write(t testing.TB, frame []byte) {
	t.Helper()
	if _, err := c.Write(frame); err != nil {
		t.Fatal(err)
	}
}

func (c rawConn) signal(t testing.TB, h wire.Head) {
	t.Helper()
	c.write(t, wire.AppendSignal(nil, h))
}

func (c rawConn) call(t testing.TB, id uint64, call *client.Call) {
	t.Helper()
	c.write(t, requestOf(t, wire.Head{ID: id}, call))
}

func (c rawConn) watch(t testing.TB, id, credit uint64) {
	t.Helper()
	c.write(t, requestOf(t, wire.Head{ID: id, Credit: credit}, &client.Call{Op: client.OpWatch, Keyspace: "k"}))
}

func requestOf(t testing.TB, h wire.Head, call *client.Call) []byte {
	t.Helper()
	frame, err := call.AppendRequest(nil, h)
	if err != nil {
		t.Fatal(err)
	}
	return frame
}

// A rawReply holds the leading fields of a reply.
type rawReply struct {
	ID   uint64
	Type wire.ReplyType
	Code string // set for an error reply
}

func (c rawConn) receive(t testing.TB) (r rawReply) {
	t.Helper()
	payload, err := wire.ReadFrame(c.r, nil, wire.MaxReply)
	if err != nil {
		t.Fatal(err)
	}
	d := wire.NewDecoder(payload)
	var fields int
	if r.ID, r.Type, fields = d.ReplyHead(); r.Type == wire.Error {
		r.Code = d.Failure(fields).Code
	}
	if d.Err() != nil {
		t.Fatal(d.Err())
	}
	return r
}

// framed returns a frame with the given payload.
func framed(payload ...byte) []byte {
	n := len(payload)
	b := binary.BigEndian.AppendUint32(nil, uint32(n)|uint32(^byte(n)^byte(n>>8)^byte(n>>16))<<24)
	sum := crc32.Checksum(append(slices.Clone(b), payload...), crc32.MakeTable(crc32.Castagnoli))
	return append(binary.BigEndian.AppendUint32(b, sum), payload...)
}

func TestHostileFrames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg := prometheus.NewRegistry()
		_, addr := start(t, newCluster(t, 1), Options{Registry: reg})
		for name, bytes := range map[string][]byte{
			"length zero":     {0, 0, 0, 0},
			"length huge":     {0xff, 0xff, 0xff, 0xff, 1, 2, 3},
			"length over cap": {0, 0x20, 0, 1},
			"wrong checksum":  {0xfe, 0, 0, 1, 1, 2, 3, 4, 0x90},
			"not an array":    framed(0xc0),
			"array too long":  framed(0xdd, 0xff, 0xff, 0xff, 0xff),
			"nested deeply":   framed(append([]byte{0x94, 1, 14, 0}, strings.Repeat("\x91", 196)...)...),
			"http":            []byte("GET / HTTP/1.1\r\n\r\n"),
		} {
			c := rawDial(t, addr)
			c.write(t, bytes)
			if b, err := c.r.ReadByte(); err == nil {
				t.Errorf("%s: got byte %x, want the end of the connection", name, b)
			}
		}
		synctest.Wait() // a bad frame is counted after its connection is closed
		if got := counter(t, reg, "meshkv_api_rejected_total", "reason", "bad_frame"); got != 8 {
			t.Fatalf("bad frames counted: got %v, want 8", got)
		}
		// Other connections are unaffected, and invalid but well-formed requests get an
		// error reply.
		c := rawDial(t, addr)
		for id, call := range []client.Call{
			{Op: 99},
			{Op: client.OpPut, Keyspace: "Not A Name", Key: "a"},
			{Op: client.OpPut, Keyspace: "k", Key: ""},
		} {
			c.call(t, uint64(id), &call)
			if got := c.receive(t); got.Type != wire.Error || got.Code != "bad_request" || got.ID != uint64(id) {
				t.Errorf("%v: got %+v", call.Op, got)
			}
		}
		c.signal(t, wire.Head{ID: 77, Type: wire.Cancel})
		c.signal(t, wire.Head{ID: 77, Type: wire.Credit, Credit: 1 << 63})
		c.signal(t, wire.Head{ID: 4, Type: wire.Ping})
		if got := c.receive(t); got.ID != 4 || got.Type != wire.Done {
			t.Errorf("ping: got %+v", got)
		}
	})
}

func TestIDInUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, addr := start(t, newCluster(t, 1), Options{})
		c := rawDial(t, addr)
		c.watch(t, 1, 1000)
		if got := c.receive(t); got.Type != wire.Opened {
			t.Fatalf("got %+v", got)
		}
		c.receive(t) // synced
		c.watch(t, 1, 1000)
		if got := c.receive(t); got.Type != wire.Error || got.Code != "bad_request" {
			t.Errorf("got %+v", got)
		}
	})
}

func TestBounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg := prometheus.NewRegistry()
		b := newCluster(t, 1)
		_, addr := start(t, b, Options{Registry: reg, MaxInflight: 2, MaxWatches: 1, MaxConns: 3, MaxInflightBytes: 4 << 10})
		c := rawDial(t, addr)
		open := b.shut()
		defer open()
		c.call(t, 1, &client.Call{Op: client.OpPut, Keyspace: "k", Key: "a"})
		c.call(t, 2, &client.Call{Op: client.OpPut, Keyspace: "k", Key: "a"})
		c.call(t, 3, &client.Call{Op: client.OpPut, Keyspace: "k", Key: "a"})
		if got := c.receive(t); got.ID != 3 || got.Code != "overloaded" {
			t.Errorf("third request: got %+v", got)
		}
		other := rawDial(t, addr)
		other.call(t, 1, &client.Call{Op: client.OpPut, Keyspace: "k", Key: "a", Value: make([]byte, 8<<10)})
		if got := other.receive(t); got.Code != "overloaded" {
			t.Errorf("bytes in flight: got %+v", got)
		}
		other.watch(t, 2, 1)
		if got := other.receive(t); got.Type != wire.Opened {
			t.Errorf("first watch: got %+v", got)
		}
		c.watch(t, 9, 1)
		if got := c.receive(t); got.Code != "overloaded" {
			t.Errorf("second watch: got %+v", got)
		}
		rawDial(t, addr)
		fourth, err := loopbackOf(t).DialTCP(t.Context(), addr)
		if err != nil {
			t.Fatal(err)
		}
		defer fourth.Close()
		fourth.SetDeadline(time.Now().Add(10 * time.Second))
		if _, err := fourth.Read(make([]byte, 1)); err == nil || errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("fourth connection: got %v", err)
		}
		c.signal(t, wire.Head{ID: 1, Type: wire.Cancel})
		if got := c.receive(t); got.ID != 1 || got.Code != "unknown_outcome" {
			t.Errorf("canceled write: got %+v", got)
		}
		for reason, want := range map[string]float64{"inflight_bytes": 2, "watches": 1, "connections": 1} {
			if got := counter(t, reg, "meshkv_api_rejected_total", "reason", reason); got != want {
				t.Errorf("rejected for %s: got %v, want %v", reason, got, want)
			}
		}
	})
}

func TestVanishedClientsLeaveNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg := prometheus.NewRegistry()
		b := newCluster(t, 1)
		s, addr := start(t, b, Options{Registry: reg})
		open := b.shut()
		defer open()
		for range 20 {
			c := rawDial(t, addr)
			c.call(t, 1, &client.Call{Op: client.OpPut, Keyspace: "k", Key: "a"})
			c.watch(t, 2, 1)
			c.receive(t)
			c.Close()
		}
		s.conns.Wait() // all connections must end without a Shutdown
		if got := s.watches.Used(); got != 0 {
			t.Errorf("watches left: %d", got)
		}
		if got := s.inflightBytes.Used(); got != 0 {
			t.Errorf("bytes in flight left: %d", got)
		}
	})
}

func TestSlowReaderIsDisconnected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg := prometheus.NewRegistry()
		b := newCluster(t, 1)
		s, addr := start(t, b, Options{Registry: reg, WriteTimeout: 100 * time.Millisecond})
		k, _ := b.Keyspace(t.Context(), "k")
		if _, err := k.Put(t.Context(), "a", make([]byte, 60<<10), nil); err != nil {
			t.Fatal(err)
		}
		c := rawDial(t, addr)
		frame := requestOf(t, wire.Head{ID: 1}, &client.Call{Op: client.OpGet, Keyspace: "k", Key: "a"})
		var err error
		for err == nil {
			_, err = c.Write(frame) // the client never reads
		}
		s.conns.Wait()
		if got := counter(t, reg, "meshkv_api_rejected_total", "reason", "slow_reader"); got != 1 {
			t.Errorf("slow readers counted: got %v", got)
		}
	})
}

// Unread replies close their connection long before the write timeout if they exceed the budget.
func TestUnreadRepliesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newCluster(t, 1)
		s, addr := start(t, b, Options{MaxMemory: func() int64 { return 4 << 20 }})
		k, _ := b.Keyspace(t.Context(), "k")
		if _, err := k.Put(t.Context(), "a", make([]byte, 60<<10), nil); err != nil {
			t.Fatal(err)
		}
		c, began := rawDial(t, addr), time.Now()
		for id := range uint64(200) {
			c.Write(requestOf(t, wire.Head{ID: id + 1}, &client.Call{Op: client.OpList, Keyspace: "k", List: &client.ListOptions{}}))
		}
		if s.conns.Wait(); time.Since(began) > time.Second {
			t.Errorf("the connection was closed after %v", time.Since(began))
		}
	})
}

func TestNativeShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newCluster(t, 1)
		s, addr := start(t, b, Options{})
		c := rawDial(t, addr)
		c.watch(t, 1, 1000)
		c.receive(t) // opened
		c.receive(t) // synced
		open := b.shut()
		c.call(t, 2, &client.Call{Op: client.OpPut, Keyspace: "k", Key: "a"})
		c.signal(t, wire.Head{ID: 3, Type: wire.Ping})
		c.receive(t)
		done := make(chan error, 1)
		go func() { done <- s.Shutdown(t.Context()) }()
		var sawWatch, sawNotice bool
		for !sawWatch || !sawNotice {
			switch r := c.receive(t); {
			case r.ID == 1 && r.Type == wire.Error && r.Code == "draining":
				sawWatch = true
			case r.ID == 0 && r.Type == wire.Draining:
				sawNotice = true
			default:
				t.Fatalf("got %+v", r)
			}
		}
		c.call(t, 4, &client.Call{Op: client.OpPut, Keyspace: "k", Key: "b"})
		if r := c.receive(t); r.ID != 4 || r.Code != "draining" {
			t.Errorf("a request while draining: got %+v", r)
		}
		open()
		if r := c.receive(t); r.ID != 2 || r.Type != wire.Written {
			t.Errorf("the request in flight: got %+v", r)
		}
		c.Close()
		if err := <-done; err != nil {
			t.Errorf("Shutdown: %v", err)
		}
		if err := s.Shutdown(t.Context()); err != nil {
			t.Errorf("second Shutdown: %v", err)
		}
	})
}

func TestShutdownAbortsSlowRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newCluster(t, 1)
		s, addr := start(t, b, Options{})
		c := dial(t, addr, nil)
		k, _ := c.Keyspace(t.Context(), "k")
		open := b.shut()
		defer open()
		written := make(chan error)
		go func() {
			_, err := k.Put(t.Context(), "b", []byte("1"), nil)
			written <- err
		}()
		<-b.waiting
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		if err := s.Shutdown(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Shutdown: got %v", err)
		}
		if err := <-written; !errors.Is(err, client.ErrUnknownOutcome) {
			t.Errorf("the write that was cut: got %v", err)
		}
	})
}

// counter returns the value of one metric series.
func counter(t testing.TB, reg *prometheus.Registry, name, label, value string) float64 {
	t.Helper()
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	var sum float64
	for _, f := range families {
		if f.GetName() != name {
			continue
		}
		for _, m := range f.GetMetric() {
			for _, l := range m.GetLabel() {
				if l.GetName() == label && l.GetValue() == value {
					sum += m.GetCounter().GetValue() + m.GetGauge().GetValue()
				}
			}
		}
	}
	return sum
}

// An idle worker is handed a request just as the connection ends. Whichever case its
// select chooses, the request's in-flight bytes must be released.
func TestRequestOfEndedConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewServer(newCluster(t, 7), Options{})
		for range 100 {
			c := &nativeConn{
				server:     s,
				sender:     stream.NewSender(),
				active:     make(map[uint64]*activeRequest),
				work:       make(chan *job, maxIdleWorkers),
				readerDone: make(chan struct{}),
			}
			c.inflight, c.replies = 2, 2
			c.bytes = s.inflightShare("")
			c.bytes.Add(1000)
			c.work <- &job{head: wire.Head{ID: 2}, call: client.Call{Op: client.OpPut, Keyspace: "k", Key: "a"}, bytes: 1000}
			close(c.readerDone)
			c.worker(t.Context(), &job{head: wire.Head{ID: 1}, call: client.Call{Op: client.OpDigest, Keyspace: "k"}})
			if c.inflight != 0 || c.replies != 0 {
				t.Fatalf("in flight %d, without reply %d; want 0", c.inflight, c.replies)
			}
		}
		if n := s.inflightBytes.Used(); n != 0 {
			t.Errorf("%d in-flight bytes were leaked", n)
		}
	})
}

// If a reader's context ends while the node is shutting down, Next returns the
// context's error and not a watch failure.
func TestNextAfterDrainingAndContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, addr := start(t, newCluster(t, 1), Options{})
		c := dial(t, addr, nil)
		k, _ := c.Keyspace(t.Context(), "k")
		w, err := k.Watch(t.Context(), "", &client.WatchOptions{UpdatesOnly: true})
		if err != nil {
			t.Fatal(err)
		}
		defer w.Close()
		if ev, err := w.Next(t.Context()); err != nil || ev.Type != client.EventSynced {
			t.Fatal(ev, err)
		}
		if err := s.Shutdown(t.Context()); err != nil {
			t.Fatal(err)
		}
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		for range 200 {
			if _, err := w.Next(ended); !errors.Is(err, context.Canceled) {
				t.Fatalf("got %v, want %v", err, context.Canceled)
			}
		}
	})
}

// If a reader's context ends just as the connection breaks, Next returns the context's
// error.
func TestNextAfterBrokenConnectionAndContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, addr := start(t, newCluster(t, 1), Options{})
		c := dial(t, addr, nil)
		k, _ := c.Keyspace(t.Context(), "k")
		for range 20 {
			w, err := k.Watch(t.Context(), "", &client.WatchOptions{UpdatesOnly: true})
			if err != nil {
				t.Fatal(err)
			}
			if ev, err := w.Next(t.Context()); err != nil || ev.Type != client.EventSynced {
				t.Fatal(ev, err)
			}
			s.mu.Lock()
			for n := range s.native {
				n.conn.Close()
			}
			s.mu.Unlock()
			ended, cancel := context.WithCancel(t.Context())
			cancel()
			returned := make(chan error, 1)
			go func() {
				for range 1000 {
					if _, err := w.Next(ended); !errors.Is(err, context.Canceled) {
						returned <- err
						return
					}
				}
				returned <- nil
			}()
			select {
			case err := <-returned:
				if err != nil {
					t.Fatal(err)
				}
			case <-time.After(20 * time.Second):
				t.Fatal("Next does not return")
			}
			if _, err := k.Put(t.Context(), "k", nil, nil); err != nil && !errors.Is(err, client.ErrUnknownOutcome) {
				t.Fatal(err)
			}
			w.Close()
		}
	})
}
