package mesh

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"net"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/internal/base/nowait"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/trust"
)

// tcpPair returns both ends of a loopback TCP connection. Unlike net.Pipe, it buffers
// writes.
func tcpPair(t *testing.T) (net.Conn, net.Conn) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	a, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	b, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { a.Close(); b.Close() })
	return a, b
}

// memoryPair returns both ends of a connection on an in-memory network.
func memoryPair(t *testing.T) (net.Conn, net.Conn) {
	network := testnet.New(1)
	network.SetDelay(testnet.Route{}, latency)
	l := must(network.Host("b").Listen())
	defer l.Close()
	a, b := must(network.Host("a").Dial(t.Context(), "b")), must(l.Accept())
	t.Cleanup(func() { a.Close(); b.Close() })
	return a, b
}

func linkPair(t *testing.T, timing Timings) (*Link, *Link) {
	t.Helper()
	a, b := tcpPair(t)
	return linksOver(t, a, b, timing)
}

func linksOver(t *testing.T, a, b net.Conn, timing Timings) (*Link, *Link) {
	t.Helper()
	timing.setDefaults()
	la, lb := newLink(a, Member{Name: "b"}, timing), newLink(b, Member{Name: "a"}, timing)
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { la.run(ctx, nil) })
	wg.Go(func() { lb.run(ctx, nil) })
	t.Cleanup(func() { cancel(); wg.Wait() })
	return la, lb
}

func TestLinkCarriesFrames(t *testing.T) {
	la, lb := linkPair(t, Timings{LinkPing: 2 * time.Millisecond, LinkSilence: waitTimeout})
	go func() { // keep reading, so that pings are answered
		for {
			if _, err := la.ReadFrame(nil); err != nil {
				return
			}
		}
	}()
	rapid.Check(t, func(t *rapid.T) {
		want := rapid.SliceOfN(rapid.SliceOfN(rapid.Byte(), 0, 300), 1, 8).Draw(t, "frames")
		if rapid.IntRange(0, 20).Draw(t, "large") == 0 {
			want = append(want, bytes.Repeat([]byte{7}, rapid.IntRange(writeChunk-1, MaxFrame).Draw(t, "size")))
		}
		var writer sync.WaitGroup
		defer writer.Wait() // otherwise SentBytes could lag behind RecvBytes
		writer.Go(func() {
			for _, f := range want {
				if la.WriteFrame(f) != nil {
					return
				}
			}
		})
		buf := make([]byte, 0, rapid.IntRange(0, 400).Draw(t, "buffer"))
		for _, f := range want {
			got, err := lb.ReadFrame(buf)
			if err != nil || !bytes.Equal(got, f) {
				t.Fatalf("got %d bytes, %v; want %d", len(got), err, len(f))
			}
			buf = got
		}
	})
	received := lb.RecvBytes()
	la.Flush() // waits until a ping that is being written has been counted
	if la.SentBytes() == 0 || received > la.SentBytes() {
		t.Errorf("sent %d, received %d", la.SentBytes(), received)
	}
}

func rawFrame(kind byte, n uint32, sum uint32, payload []byte) []byte {
	b := binary.BigEndian.AppendUint32(nil, uint32(kind)<<28|n)
	b = binary.BigEndian.AppendUint32(b, sum)
	return append(b, payload...)
}

func TestLinkRefusesBadFrames(t *testing.T) {
	for name, raw := range map[string][]byte{
		"checksum":      rawFrame(frameData, 3, 5, []byte("abc")),
		"too large":     rawFrame(frameData, MaxFrame+1, 0, nil),
		"largest field": rawFrame(frameData, 1<<28-1, 0, nil),
		"kind":          rawFrame(15, 0, 0, nil),
		"ping size":     rawFrame(framePing, 9, 0, make([]byte, 9)),
		"ping checksum": rawFrame(framePing, 8, 1, make([]byte, 8)),
	} {
		t.Run(name, func(t *testing.T) {
			a, b := tcpPair(t)
			var timing Timings
			timing.setDefaults()
			l := newLink(b, Member{}, timing)
			if _, err := a.Write(raw); err != nil {
				t.Fatal(err)
			}
			if _, err := l.ReadFrame(nil); !errors.Is(err, ErrFrame) {
				t.Errorf("got %v", err)
			}
			if l.Err() == nil || l.WriteFrame(nil) == nil {
				t.Error("the link is still open")
			}
		})
	}
}

// A peer that announces a large frame but sends few bytes causes only a small
// allocation.
func TestLinkAllocatesIncrementally(t *testing.T) {
	a, b := tcpPair(t)
	var timing Timings
	timing.setDefaults()
	l := newLink(b, Member{}, timing)
	a.Write(rawFrame(frameData, MaxFrame, 0, make([]byte, 10)))
	a.Close()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	_, err := l.ReadFrame(nil)
	runtime.ReadMemStats(&after)
	if !errors.Is(err, ErrLinkClosed) || !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("got %v", err)
	}
	if n := after.TotalAlloc - before.TotalAlloc; n > 4*writeChunk {
		t.Errorf("allocated %d bytes", n)
	}
}

func TestLinkSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, b := memoryPair(t) // the other end never writes
		timing := Timings{}
		timing.setDefaults()
		l := newLink(b, Member{}, timing)
		start := time.Now()
		if _, err := l.ReadFrame(nil); !errors.Is(err, ErrLinkClosed) {
			t.Errorf("got %v", err)
		}
		if took := time.Since(start); took != timing.LinkSilence {
			t.Errorf("dead after %v", took)
		}
	})
}

// Pings keep an idle link alive for far longer than LinkSilence, and measure its round trip.
func TestLinkIdle(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a, b := memoryPair(t)
		la, lb := linksOver(t, a, b, Timings{})
		go func() {
			for {
				if _, err := la.ReadFrame(nil); err != nil {
					return
				}
			}
		}()
		got := make(chan error, 1)
		go func() {
			_, err := lb.ReadFrame(nil)
			got <- err
		}()
		select {
		case err := <-got:
			t.Fatalf("idle link ended: %v", err)
		case <-time.After(time.Minute):
		}
		if la.RTT() != 2*latency || lb.RTT() != 2*latency {
			t.Errorf("measured round trips of %v and %v, want %v", la.RTT(), lb.RTT(), 2*latency)
		}
		la.Close()
		if err := <-got; !errors.Is(err, ErrLinkClosed) {
			t.Errorf("got %v", err)
		}
	})
}

// Two ends that both write continuously while answering pings must not deadlock.
func TestLinkBothWrite(t *testing.T) {
	la, lb := linkPair(t, Timings{LinkPing: time.Millisecond, LinkSilence: waitTimeout})
	const frames = 200
	payload := make([]byte, 64<<10)
	var wg sync.WaitGroup
	for _, l := range []*Link{la, lb} {
		wg.Go(func() {
			for range frames {
				if err := l.WriteFrame(payload); err != nil {
					t.Errorf("write: %v", err)
					return
				}
			}
		})
		wg.Go(func() {
			var buf []byte
			for range frames {
				b, err := l.ReadFrame(buf)
				if err != nil {
					t.Errorf("read: %v", err)
					return
				}
				buf = b
			}
		})
	}
	wg.Wait()
}

func TestLinkWriteStalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, b := memoryPair(t)
		timing := Timings{}
		timing.setDefaults()
		l := newLink(b, Member{}, timing)
		payload := make([]byte, MaxFrame)
		for range 1000 {
			if err := l.WriteFrame(payload); err != nil {
				if !errors.Is(err, ErrLinkClosed) {
					t.Errorf("got %v", err)
				}
				return
			}
		}
		t.Error("writes to a peer that never reads did not time out")
	})
}

// A writer that queues behind a stalled one must not stop the virtual clock.
func TestLinkWritersQueueBehindStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, b := memoryPair(t)
		timing := Timings{}
		timing.setDefaults()
		l := newLink(b, Member{}, timing)
		var writers sync.WaitGroup
		for range 2 {
			writers.Go(func() {
				if err := l.WriteFrame(make([]byte, MaxFrame)); !errors.Is(err, ErrLinkClosed) {
					t.Errorf("got %v, want ErrLinkClosed", err)
				}
			})
		}
		writers.Wait()
	})
}

func TestHelloRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		h := hello{
			cluster:  rapid.StringN(0, -1, maxCluster).Draw(t, "cluster"),
			name:     rapid.StringMatching(`[a-zA-Z0-9._-]{1,128}`).Draw(t, "name"),
			inc:      rapid.Uint64Min(1).Draw(t, "inc"),
			addr:     rapid.SampledFrom([]string{"127.0.0.1:7950", "[2001:db8::1]:65535"}).Draw(t, "addr"),
			helloExt: genHelloExt(t),
		}
		b := appendHello(nil, h)
		r := bytes.NewReader(append(b, "more"...))
		got, err := readHello(r)
		if err != nil || !reflect.DeepEqual(got, h) || r.Len() != 4 {
			t.Fatalf("got %+v, %v, %d left; want %+v", got, err, r.Len(), h)
		}
		for n := range b {
			if _, err := readHello(bytes.NewReader(b[:n])); err == nil {
				t.Fatalf("accepted a hello truncated to %d of %d bytes", n, len(b))
			}
		}
		// Later versions may append fields, which must be ignored.
		longer := appendHandshake(nil, kindHello, append(bytes.Clone(b[len(magic)+3:]), "future"...))
		if h.level == 0 { // without an extension, the extra bytes would be parsed as one
			return
		}
		if got, err := readHello(bytes.NewReader(longer)); err != nil || !reflect.DeepEqual(got, h) {
			t.Fatalf("longer: %+v, %v", got, err)
		}
	})
}

func genHelloExt(t *rapid.T) helloExt {
	flag := func(name string) bool { return rapid.Bool().Draw(t, name) }
	m := helloExt{level: rapid.IntRange(0, 9).Draw(t, "level")}
	if m.level == 0 {
		return m
	}
	m.node, m.process = NodeID(rapid.Uint64().Draw(t, "node")), rapid.Uint64().Draw(t, "process")
	m.viaSeed, m.hadPeers, m.linked, m.leaving = flag("viaSeed"), flag("hadPeers"), flag("linked"), flag("leaving")
	m.expects = rapid.StringMatching(`[a-z]{0,128}`).Draw(t, "expects")
	m.clusterIDs = genClusterIDs(t, "clusterIDs", maxClusterIDs)
	return m
}

// genClusterIDs draws sorted cluster IDs from a small domain, so that collisions occur.
// It returns nil rather than an empty slice.
func genClusterIDs(t *rapid.T, name string, most int) []ClusterID {
	ids := rapid.SliceOfNDistinct(rapid.Custom(func(t *rapid.T) ClusterID {
		return ClusterID{ID: rapid.Uint32Range(1, 9).Draw(t, "id"), Born: rapid.Uint32Range(1, 9).Draw(t, "born")}
	}), 0, most, rapid.ID[ClusterID]).Draw(t, name)
	if len(ids) == 0 {
		return nil
	}
	slices.SortFunc(ids, ClusterID.Compare)
	return ids
}

func TestHelloRefuses(t *testing.T) {
	good := hello{cluster: "c", name: "a", inc: 1, addr: "127.0.0.1:1"}
	edit := func(f func(*hello)) []byte {
		h := good
		f(&h)
		return appendHello(nil, h)
	}
	version := appendHello(nil, good)
	version[len(magic)+4] = 9
	for name, c := range map[string]struct {
		b    []byte
		want error
	}{
		"magic":     {[]byte("\xd6mkw12345"), errHello},
		"kind":      {appendHandshake(nil, 9, nil), errHello},
		"long":      {appendHandshake(nil, kindHello, make([]byte, maxHello+1)), errHello},
		"version":   {version, ErrRefused},
		"no inc":    {edit(func(h *hello) { h.inc = 0 }), errHello},
		"no name":   {edit(func(h *hello) { h.name = "" }), errHello},
		"name":      {edit(func(h *hello) { h.name = "a\n" }), errHello},
		"long name": {edit(func(h *hello) { h.name = strings.Repeat("a", maxName+1) }), errHello},
		"host name": {edit(func(h *hello) { h.addr = "evil.example:80" }), errHello},
		"refusal":   {appendRefusal(nil, refusedError{code: refusedName, name: "b", text: strings.Repeat("x", 999)}), ErrRefused},
	} {
		if _, err := readHello(bytes.NewReader(c.b)); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}

func FuzzHello(f *testing.F) {
	f.Add(appendHello(nil, hello{name: "a", inc: 1, addr: "127.0.0.1:1"}))
	f.Add(appendRefusal(nil, refusedError{code: refusedName, name: "a", text: "x"}))
	f.Add([]byte(magic))
	f.Fuzz(func(t *testing.T, b []byte) {
		h, err := readHello(bytes.NewReader(b))
		if err == nil && (h.inc == 0 || checkName(h.name) != nil || len(h.cluster) > maxCluster || len(h.addr) > maxAddr) {
			t.Errorf("accepted %+v", h)
		}
	})
}

func FuzzFrame(f *testing.F) {
	f.Add(rawFrame(frameData, 3, crc32.Checksum([]byte("abc"), castagnoli), []byte("abc")))
	f.Add(rawFrame(framePing, 8, 0, make([]byte, 8)))
	f.Fuzz(func(t *testing.T, b []byte) {
		a, c := net.Pipe()
		var timing Timings
		timing.setDefaults()
		l := newLink(c, Member{}, timing)
		go func() {
			a.Write(b)
			a.Close()
		}()
		for {
			p, err := l.ReadFrame(nil)
			if err != nil {
				break
			}
			if len(p) > MaxFrame {
				t.Errorf("%d bytes", len(p))
			}
		}
		a.Close()
	})
}

// After Finish, the peer receives every frame, even if it keeps writing and reads late.
func TestLinkFinishLosesNothing(t *testing.T) {
	t.Run("plain", func(t *testing.T) {
		a, b := tcpPair(t)
		finishLosesNothing(t, a, b)
	})
	t.Run("encrypted", func(t *testing.T) {
		c := (&cluster{t: t}).withNewCA()
		a, b := tcpPair(t)
		client := nowait.Client(a, c.vault(trust.Member, "a").Dial(trust.Protocol))
		server := nowait.Server(b, nil, c.vault(trust.Member, "b").Accept())
		shaken := make(chan error, 1)
		go func() { shaken <- client.Handshake() }()
		if err := errors.Join(server.Handshake(), <-shaken); err != nil {
			t.Fatal(err)
		}
		finishLosesNothing(t, client, server)
	})
}

func finishLosesNothing(t *testing.T, a, b net.Conn) {
	la, lb := linksOver(t, a, b, Timings{LinkSilence: waitTimeout})
	const frames = 100
	for i := range frames {
		if err := la.WriteFrame([]byte{byte(i)}); err != nil {
			t.Fatal(err)
		}
	}
	if err := lb.WriteFrame([]byte("not read when the other side finishes")); err != nil {
		t.Fatal(err)
	}
	la.Finish()
	if err := la.WriteFrame(nil); !errors.Is(err, ErrLinkClosed) {
		t.Errorf("write after Finish: got %v, want ErrLinkClosed", err)
	}
	for range 10 {
		if err := lb.WriteFrame([]byte("nor this")); err != nil {
			t.Fatalf("the peer's write: %v", err)
		}
	}
	var reading sync.WaitGroup
	defer reading.Wait()
	reading.Go(func() {
		for {
			if _, err := la.ReadFrame(nil); err != nil {
				return
			}
		}
	})
	for i := range frames {
		if b, err := lb.ReadFrame(nil); err != nil || len(b) != 1 || b[0] != byte(i) {
			t.Fatalf("frame %d: %v, %v", i, b, err)
		}
	}
	if _, err := lb.ReadFrame(nil); !errors.Is(err, ErrLinkClosed) {
		t.Errorf("after the last frame: %v", err)
	}
}
