package wireguard

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/net/bpf"
	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
	"golang.org/x/sys/unix"
)

const (
	echoHeaders = ipv4.HeaderLen + 8
	// maxReplies bounds the replies that wait for the next step; further ones count as lost.
	maxReplies = 1 << 14
)

// A prober sends probes, and times their replies. The zero value is ready to use. Only one
// goroutine may call its methods.
type prober struct {
	conn   *net.IPConn // nil until the first probe
	id     uint16
	opened time.Time // each probe carries the time since
	reader sync.WaitGroup

	mu      sync.Mutex // protects replies
	replies []Reply
}

// EchoFilter returns a filter that passes only the ICMP messages with the given identifier. A raw
// socket gets a copy of all ICMP traffic, which could otherwise crowd out its replies.
func EchoFilter(id uint16) []bpf.RawInstruction {
	filter, _ := bpf.Assemble([]bpf.Instruction{ // these are valid for every id
		bpf.LoadMemShift{}, bpf.LoadIndirect{Off: 4, Size: 2}, bpf.JumpIf{Val: uint32(id), SkipFalse: 1}, bpf.RetConstant{Val: 1 << 16}, bpf.RetConstant{},
	})
	return filter
}

func (p *prober) open() error {
	conn, err := net.ListenIP("ip4:1", nil)
	if err != nil {
		return err
	}
	p.id, p.opened = uint16(rand.Uint32()), time.Now()
	raw, err := conn.SyscallConn()
	if err == nil {
		var setErr error
		// A probe is never fragmented, and ignores the MTU of its route, which it may be about to raise.
		err = raw.Control(func(fd uintptr) {
			setErr = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_MTU_DISCOVER, unix.IP_PMTUDISC_PROBE)
		})
		err = errors.Join(err, setErr, ipv4.NewPacketConn(conn).SetBPF(EchoFilter(p.id)))
	}
	if err != nil {
		conn.Close()
		return err
	}
	p.conn = conn
	p.reader.Go(p.receive)
	return nil
}

func (p *prober) receive() {
	for b := make([]byte, 1<<16); ; {
		n, from, err := p.conn.ReadFromIP(b)
		if errors.Is(err, net.ErrClosed) {
			return
		} else if err != nil || n < 16 || b[0] != byte(ipv4.ICMPTypeEchoReply) {
			continue
		}
		to, _ := netip.AddrFromSlice(from.IP.To4())
		sent := p.opened.Add(time.Duration(binary.BigEndian.Uint64(b[8:])))
		p.mu.Lock()
		if len(p.replies) < maxReplies {
			p.replies = append(p.replies, Reply{Probe{to, ipv4.HeaderLen + n}, sent, time.Since(sent)})
		}
		p.mu.Unlock()
	}
}

func (p *prober) send(probes []Probe) error {
	if len(probes) == 0 {
		return nil
	}
	if p.conn == nil {
		if err := p.open(); err != nil {
			return fmt.Errorf("open a socket for probes: %w", err)
		}
	}
	if err := p.conn.SetWriteDeadline(time.Now().Add(StepInterval)); err != nil {
		return err
	}
	for _, probe := range probes {
		data := make([]byte, probe.Size-echoHeaders)
		binary.BigEndian.PutUint64(data, uint64(time.Since(p.opened)))
		request, err := (&icmp.Message{Type: ipv4.ICMPTypeEcho, Body: &icmp.Echo{ID: int(p.id), Data: data}}).Marshal(nil)
		if err != nil {
			return err
		}
		_, _ = p.conn.WriteToIP(request, &net.IPAddr{IP: probe.To.AsSlice()}) // an unsent probe counts as unanswered
	}
	return nil
}

// takeReplies returns the replies that have arrived since the last call, by source.
func (p *prober) takeReplies() map[netip.Addr][]Reply {
	p.mu.Lock()
	defer p.mu.Unlock()
	bySource := map[netip.Addr][]Reply{}
	for _, r := range p.replies {
		bySource[r.To] = append(bySource[r.To], r)
	}
	p.replies = nil
	return bySource
}

func (p *prober) close() {
	if p.conn != nil {
		p.conn.Close()
		p.reader.Wait()
		p.conn = nil
	}
}
