package mesh

import (
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/trust"
)

// All streams of a revoked node end, it gets no new ones, and it learns the reason. The others stay connected.
func TestRevocation(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newAuthorized(t)
		a := c.run(trust.Server, "a", 11, nil)
		b := c.run(trust.Member, "b", 12, nil, a.Addr())
		d := c.run(trust.Member, "d", 13, nil, a.Addr())
		meet(patience, a, b, d)
		conn := must(d.DialAPI(t.Context(), "a"))
		defer conn.Close()
		stays := must(b.DialAPI(t.Context(), "a"))
		defer stays.Close()
		b.mu.Lock()
		link := b.links["a"]
		b.mu.Unlock()

		record := c.revoke("d")
		for _, n := range []*node{a, b} {
			must(n.cfg.Security.Merge(record))
		}
		select {
		case err := <-d.result:
			if !errors.Is(err, trust.ErrRevoked) {
				t.Errorf("it ended with %v", err)
			}
			d.result <- err
		case <-time.After(patience):
			t.Error("it does not learn that it was revoked")
		}
		conn.SetReadDeadline(time.Now().Add(patience))
		ended(t, "API", conn)
		a.sees(patience, StatusFailed, "d")
		if s := a.Stats(); s.StreamsEnded == 0 {
			t.Errorf("counted %+v", s)
		}
		if link.Err() != nil {
			t.Errorf("the link of the others: %v", link.Err())
		}
		stays.SetReadDeadline(time.Now().Add(time.Millisecond))
		if _, err := stays.Read(make([]byte, 1)); !timedOut(err) {
			t.Errorf("a connection of the others: %v", err)
		}
	})
}

// Only an authority can prove that a node was revoked, and of that node alone.
func TestRevocationNeedsProof(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newAuthorized(t)
		other := c.authorize()
		name := strings.Repeat("a", 63)
		a := c.run(trust.Member, name, 11, nil)
		for what, r := range map[string]*trust.Record{"of another cluster": other.revoke(name), "of another node": c.revoke("b")} {
			if a.heedRevocation("liar", string(r.Proof().AppendBinary(nil))); len(a.revoked) != 0 {
				t.Errorf("it believes a record %s", what)
			}
		}
		a.heedRevocation("liar", "")
		proof := c.revoke(name).Proof().AppendBinary(nil)
		if len(proof) > maxText {
			t.Errorf("the proof has %d bytes", len(proof))
		}
		a.heedRevocation("b", string(proof))
		if err := <-a.result; !errors.Is(err, trust.ErrRevoked) {
			t.Errorf("got %v", err)
		}
		a.result <- nil
	})
}

func TestSecuredNodeTakesNoForeignPackets(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newAuthorized(t)
		other := c.authorize()
		a := c.run(trust.Server, "a", 11, nil)
		b := c.run(trust.Member, "b", 12, nil, a.Addr())
		meet(patience, a, b)
		member := c.vault(trust.Member, "d")
		alive := append([]byte{aliveMessageType}, must(encodeTags(nil))...)
		good := must(member.Seal(nil, alive)) // and malformed inside
		changed := must(member.Seal(nil, alive))
		changed[len(changed)-1] ^= 1
		for _, p := range []struct {
			what   string
			packet []byte
			count  func(Stats) int64
		}{
			{"plain", alive, func(s Stats) int64 { return s.PacketsPlain }},
			{"another key", must(other.first.Seal(nil, alive)), func(s Stats) int64 { return s.PacketsOtherKey }},
			{"changed", changed, func(s Stats) int64 { return s.PacketsForged }},
			{"noise", []byte("\xD6\x01noise"), func(s Stats) int64 { return s.PacketsForged - 1 }},
			{"twice", append(good, 0)[:len(good)], nil},
			{"again", good, func(s Stats) int64 { return s.PacketsAgain }},
		} {
			c.send(a.Addr(), p.packet)
			if p.count != nil {
				a.counted(p.what, 1, p.count)
			}
		}
		if ms := a.Members(); len(ms) != 2 || ms[1].Status != StatusAlive {
			t.Errorf("members %v", ms)
		}
	})
}

// One address cannot take all places of streams that have not said what they are, and none has its place for long.
func TestFloodFromOneAddress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newAuthorized(t)
		a := c.run(trust.Server, "a", 11, nil)
		var flood []net.Conn
		for range maxSniffing - 1 {
			conn := c.dial(a.Addr())
			conn.Write([]byte{tlsRecord})
			flood = append(flood, conn)
		}
		a.until("one address does not have all places", patience, func() bool { return a.Stats().StreamsOverLimit > 0 })
		b := c.run(trust.Member, "b", 12, nil, a.Addr())
		meet(patience, a, b)
		for _, conn := range flood {
			conn.SetReadDeadline(time.Now().Add(patience))
			ended(t, "flood", conn)
		}
	})
}

// A stream that says something all the time, and never finishes its greeting, ends sniffTimeout after it began.
func TestGreetingTakesNoLonger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		secured := c.authorize()
		v := secured.vault(trust.Server, "a")
		a := c.startAt(0, 11, meshPort, func(cfg *Config) { cfg.Security = v })
		visitor := c.visitor()
		for name, opening := range map[string]string{"handshake": "\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03", "hello": magic + "\x01\x02\x00"} {
			conn := must(visitor.DialTCP(t.Context(), a.Addr()))
			start := time.Now()
			if name == "hello" {
				tr := &transport{network: visitor, security: secured.vault(trust.Member, "b"), peers: make(map[*peerConn]struct{})}
				conn.Close()
				conn = must(tr.dialTLS(t.Context(), a.Addr(), ""))
			}
			for _, b := range []byte(opening) {
				if _, err := conn.Write([]byte{b}); err != nil {
					break
				}
				time.Sleep(time.Second)
			}
			conn.SetReadDeadline(time.Now().Add(time.Minute))
			_, err := io.Copy(io.Discard, conn)
			if took := time.Since(start); timedOut(err) || took > sniffTimeout+2*time.Second {
				t.Errorf("%s: it ended after %v with %v", name, took, err)
			}
			conn.Close()
		}
	})
}

// Permissive nodes connect those with and without certificates, and encrypt wherever the other end can.
func TestPermissive(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newAuthorized(t)
		permissive := func(cfg *Config) { cfg.Permissive = true }
		plain := c.start("plain", 10, nil)
		a := c.run(trust.Server, "a", 11, permissive, plain.Addr())
		b := c.run(trust.Member, "b", 12, permissive, a.Addr())
		meet(patience, plain, a, b)
		strict := c.run(trust.Member, "strict", 13, nil, a.Addr())
		meet(patience, a, b, strict)
		for _, n := range []*node{a, b} {
			n.mu.Lock()
			for _, l := range n.links {
				if l.Peer.Secured != (l.Peer.Name != "plain") {
					t.Errorf("%s and %s: encrypted %v", n.self.name, l.Peer.Name, l.Peer.Secured)
				}
			}
			n.mu.Unlock()
			for _, m := range n.Members() {
				if m.Name == n.self.name {
					continue
				}
				n.until("what "+m.Name+" takes", patience, func() bool {
					encrypted, known := n.transport.takes(m.Addr)
					return known && encrypted == m.Secured && encrypted == (m.Name != "plain")
				})
				if b := must(n.transport.seal([]byte{pingMessage}, m.Addr)); (b[0] == magicByte) != m.Secured {
					t.Errorf("%s sends %x to %s", n.self.name, b[0], m.Name)
				}
			}
		}
		again := c.start("again", 14, nil, b.Addr()) // a node of the released program joins one that has a certificate
		again.linked(patience, "a", "b", "plain")
	})
}
