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

// A revoked node loses all its streams, cannot open new ones, and learns that it was
// revoked. The other nodes stay connected.
func TestRevocation(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSecuredCluster(t)
		a := c.run(trust.Server, "a", 11, nil)
		b := c.run(trust.Member, "b", 12, nil, a.Addr())
		d := c.run(trust.Member, "d", 13, nil, a.Addr())
		waitFullMesh(waitTimeout, a, b, d)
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
				t.Errorf("Run returned %v, want ErrRevoked", err)
			}
			d.result <- err
		case <-time.After(waitTimeout):
			t.Error("the node did not learn that it was revoked")
		}
		conn.SetReadDeadline(time.Now().Add(waitTimeout))
		expectClosed(t, "API", conn)
		a.sees(waitTimeout, StatusFailed, "d")
		if s := a.Stats(); s.StreamsEnded == 0 {
			t.Errorf("counted %+v", s)
		}
		if link.Err() != nil {
			t.Errorf("the link between the other nodes closed: %v", link.Err())
		}
		stays.SetReadDeadline(time.Now().Add(time.Millisecond))
		if _, err := stays.Read(make([]byte, 1)); !timedOut(err) {
			t.Errorf("the connection between the other nodes closed: %v", err)
		}
	})
}

// A node exits only for a revocation record that its own CA signed and that names this
// node.
func TestRevocationNeedsProof(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSecuredCluster(t)
		other := c.withNewCA()
		name := strings.Repeat("a", 63)
		a := c.run(trust.Member, name, 11, nil)
		for what, r := range map[string]*trust.Record{"of another cluster": other.revoke(name), "of another node": c.revoke("b")} {
			if a.handleRevocation("liar", string(r.Proof().AppendBinary(nil))); len(a.revoked) != 0 {
				t.Errorf("the node accepted a revocation record %s", what)
			}
		}
		a.handleRevocation("liar", "")
		proof := c.revoke(name).Proof().AppendBinary(nil)
		if len(proof) > maxText {
			t.Errorf("the proof has %d bytes", len(proof))
		}
		a.handleRevocation("b", string(proof))
		if err := <-a.result; !errors.Is(err, trust.ErrRevoked) {
			t.Errorf("got %v", err)
		}
		a.result <- nil
	})
}

func TestSecuredNodeRejectsInvalidPackets(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSecuredCluster(t)
		other := c.withNewCA()
		a := c.run(trust.Server, "a", 11, nil)
		b := c.run(trust.Member, "b", 12, nil, a.Addr())
		waitFullMesh(waitTimeout, a, b)
		member := c.vault(trust.Member, "d")
		alive := []byte{aliveMessageType, 0xff, 0xc0}
		good := must(member.Seal(nil, alive)) // validly encrypted; the content is malformed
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

// One source address cannot occupy all slots for unidentified streams, and each slot is
// freed after a timeout.
func TestFloodFromOneAddress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSecuredCluster(t)
		a := c.run(trust.Server, "a", 11, nil)
		var flood []net.Conn
		for range maxSniffing - 1 {
			conn := c.dial(a.Addr())
			conn.Write([]byte{tlsRecord})
			flood = append(flood, conn)
		}
		a.until("the per-source limit rejects a stream", waitTimeout, func() bool { return a.Stats().StreamsOverLimit > 0 })
		b := c.run(trust.Member, "b", 12, nil, a.Addr())
		waitFullMesh(waitTimeout, a, b)
		for _, conn := range flood {
			conn.SetReadDeadline(time.Now().Add(waitTimeout))
			expectClosed(t, "flood", conn)
		}
	})
}

// A stream that trickles bytes without completing its handshake is closed sniffTimeout
// after it was opened.
func TestSlowHandshakeTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		secured := c.withNewCA()
		v := secured.vault(trust.Server, "a")
		a := c.startAt(0, 11, meshPort, func(cfg *Config) { cfg.Security = v })
		outsider := c.outsider()
		for name, opening := range map[string]string{"handshake": "\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03", "hello": magic + "\x01\x02\x00"} {
			conn := must(outsider.DialTCP(t.Context(), a.Addr()))
			start := time.Now()
			if name == "hello" {
				tr := &transport{network: outsider, security: secured.vault(trust.Member, "b"), peers: make(map[*peerConn]struct{})}
				conn.Close()
				conn = must(tr.dialTLS(t.Context(), a.Addr(), target{}))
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
				t.Errorf("%s: the stream closed after %v with %v", name, took, err)
			}
			conn.Close()
		}
	})
}

// The peer of a node that enrolls may redial it in plaintext, before it knows of the certificate.
func TestPlaintextLinkIsReplacedAfterEnrollment(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSecuredCluster(t)
		plain := c.start("b", 10, nil)
		a := c.run(trust.Server, "a", 11, func(cfg *Config) { cfg.Permissive = true }, plain.Addr())
		waitFullMesh(waitTimeout, plain, a)
		plain.kill()
		c.run(trust.Member, "b", 12, func(cfg *Config) { cfg.Permissive, cfg.Bind = true, plain.Addr() })
		a.until("an encrypted link", waitTimeout, func() bool { return a.links["b"] != nil && a.links["b"].Peer.Secured })
	})
}

// Permissive nodes connect to both secured and plaintext nodes, and encrypt whenever
// the peer supports it.
func TestPermissive(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSecuredCluster(t)
		permissive := func(cfg *Config) { cfg.Permissive = true }
		plain := c.start("plain", 10, nil)
		a := c.run(trust.Server, "a", 11, permissive, plain.Addr())
		b := c.run(trust.Member, "b", 12, permissive, a.Addr())
		waitFullMesh(waitTimeout, plain, a, b)
		strict := c.run(trust.Member, "strict", 13, nil, a.Addr())
		waitFullMesh(waitTimeout, a, b, strict)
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
				n.until("what "+m.Name+" takes", waitTimeout, func() bool {
					encrypted, known := n.transport.usesEncryption(m.Addr)
					return known && encrypted == m.Secured && encrypted == (m.Name != "plain")
				})
				if b := must(n.transport.encrypt([]byte{pingMessage}, m.Addr)); (b[0] == magicByte) != m.Secured {
					t.Errorf("%s sends %x to %s", n.self.name, b[0], m.Name)
				}
			}
		}
		again := c.start("again", 14, nil, b.Addr()) // a plaintext node joins through a secured one
		again.linked(waitTimeout, "a", "b", "plain")
	})
}
