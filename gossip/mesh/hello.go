package mesh

import (
	"encoding/binary"
	"fmt"
	"io"
	"net/netip"
	"slices"
)

// Every mesh stream starts with a handshake message, which has the same format in both
// directions:
//
//	[0xD6 'm' 'k' 'v'] [kind u8] [len u16] [body]
//	hello:   [version u16] [inc u64] [cluster] [name] [addr] [ext]
//	refuse:  [code u8] [name] [text] [ext]
//	ext:     [level u8] [flags u8] [node u64] [process u64] [expects] [count u8] [cluster ID: id u32, born u32]...
//	string:  [len u16] [bytes]
//
// Version 0.1 does not send ext.
//
// The dialer sends a hello body, with a kind that selects the service: kindHello for a
// link, kindAPI for [Mesh.DialAPI], kindServer for [Mesh.DialServer], kindRelay for a
// rendezvous, or kindGateway. The answer is always kindHello or kindRefuse.
//
// Trailing bytes are ignored, so that fields can be added. The first byte distinguishes
// these streams from memberlist's (0..13 or 244) and from TLS (22).
const (
	magicByte    = 0xD6
	magic        = "\xD6mkv"
	helloVersion = 1
	maxHello     = 2048
	maxText      = 512 // maximum length of a refusal's text

	kindHello   = 1
	kindRefuse  = 2
	kindAPI     = 3
	kindServer  = 4
	kindRelay   = 5 // connection to a relay; since protocol level 2
	kindGateway = 6 // connection through a gateway; since protocol level 5
)

// A refusal is the reason why a handshake is refused. The values are sent on the wire.
type refusal uint8

const (
	accepted refusal = iota
	refusedVersion
	refusedCluster
	refusedName       // the peer uses the name of a live node, for example this node's own name
	refusedSelf       // the process has dialed itself
	refusedSuperseded // a newer incarnation with this name already has a link
	refusedDuplicate  // both sides dialed, and the other connection won
	refusedClosing
	refusedFuture    // the peer's start time is too far ahead of our clock
	refusedFull      // this node is at its connection limit
	refusedForeign   // same cluster name, but a different cluster ID
	refusedSeeking   // this node has just started and is still trying its own seeds
	refusedWrongNode // the dialer expected another node at this address
	refusedTaken     // a live node already has the dialer's name; the refusal's text is that node's address

	refusedCertificate // the name in the hello does not match the certificate
	refusedNotServer   // only servers may use the consensus service
	refusedRevoked     // the dialer has been revoked; the text is the revocation record
	refusedNotMember   // only members may use a gateway
)

var refusals = [...]string{
	refusedVersion:     "unsupported handshake version",
	refusedCluster:     "another cluster",
	refusedName:        "a live node already has this name",
	refusedSelf:        "the node dialed itself",
	refusedSuperseded:  "a newer process with this node name is already connected",
	refusedDuplicate:   "the two nodes are already connected",
	refusedClosing:     "shutting down",
	refusedFuture:      "one node's start time is in the future for the other node; one of the two clocks is wrong",
	refusedFull:        "connection limit reached",
	refusedForeign:     "same cluster name, but a different cluster ID",
	refusedSeeking:     "the peer has just started and is still trying its own seeds",
	refusedWrongNode:   "another node has this address",
	refusedTaken:       "another live node has this node's name",
	refusedCertificate: "the certificate belongs to another node",
	refusedNotServer:   "the node is not a server",
	refusedRevoked:     "the node was revoked",
	refusedNotMember:   "the gateway does not know this node as a member",
}

func (c refusal) String() string {
	if int(c) < len(refusals) && c != accepted {
		return refusals[c]
	}
	return fmt.Sprintf("unknown reason code %d", uint8(c)) // a code added by a later version
}

// A refusedError describes a refused handshake.
type refusedError struct {
	code     refusal
	name     string // the peer's name; may be empty
	text     string
	helloExt // the peer's optional handshake fields
}

func (e *refusedError) Error() string {
	if e.text == "" {
		return fmt.Sprintf("%v: %v", ErrRefused, e.code)
	}
	return fmt.Sprintf("%v: %v (%q)", ErrRefused, e.code, e.text)
}

func (e *refusedError) Unwrap() error { return ErrRefused }

// A hello is the handshake message that identifies a process to its peer.
type hello struct {
	cluster string
	name    string
	inc     uint64
	addr    string // advertised host:port
	helloExt
}

// helloExt holds the handshake fields that were added after version 0.1. Version 0.1
// neither sends nor reads these fields.
type helloExt struct {
	level      int    // protocol level, see LatestLevel; if 0, the other fields are unset
	node       NodeID // 0 if the node has no data directory
	process    uint64 // the first ID (incarnation) that the process used; unlike inc, it is not changed by SetInc
	viaSeed    bool   // the dialer was configured to join this address and knows no member there
	hadPeers   bool   // the sender has been connected to another member at some point
	linked     bool   // the sender currently has links
	leaving    bool   // the sender is about to exit
	expects    string // name of the node that the dialer wants to reach; empty means any
	clusterIDs []ClusterID
}

const (
	flagViaSeed = 1 << iota
	flagHadPeers
	flagLinked
	flagLeaving
)

func (m helloExt) append(b []byte) []byte {
	if m.level == 0 {
		return b
	}
	var flags byte
	for flag, on := range map[byte]bool{flagViaSeed: m.viaSeed, flagHadPeers: m.hadPeers, flagLinked: m.linked, flagLeaving: m.leaving} {
		if on {
			flags |= flag
		}
	}
	b = append(b, byte(m.level), flags)
	b = binary.BigEndian.AppendUint64(b, uint64(m.node))
	b = binary.BigEndian.AppendUint64(b, m.process)
	b = appendString(b, m.expects)
	return appendClusterIDs(b, m.clusterIDs)
}

// parseHelloExt decodes the output of helloExt.append. It ignores trailing bytes, which
// later versions may add.
func parseHelloExt(b []byte) (m helloExt, err error) {
	if len(b) == 0 {
		return m, nil
	}
	if len(b) < 18 || b[0] == 0 {
		return m, fmt.Errorf("%w: the handshake message is too short", errHello)
	}
	flags := b[1]
	m = helloExt{
		level: int(b[0]), node: NodeID(binary.BigEndian.Uint64(b[2:])), process: binary.BigEndian.Uint64(b[10:]),
		viaSeed: flags&flagViaSeed != 0, hadPeers: flags&flagHadPeers != 0, linked: flags&flagLinked != 0, leaving: flags&flagLeaving != 0,
	}
	if m.expects, b, err = cutString(b[18:], maxName); err != nil {
		return m, err
	}
	m.clusterIDs, _, err = cutClusterIDs(b)
	return m, err
}

func appendClusterIDs(b []byte, ids []ClusterID) []byte {
	b = append(b, byte(len(ids)))
	for _, g := range ids {
		b = binary.BigEndian.AppendUint32(b, g.ID)
		b = binary.BigEndian.AppendUint32(b, g.Born)
	}
	return b
}

func cutClusterIDs(b []byte) (ids []ClusterID, rest []byte, err error) {
	if len(b) == 0 || int(b[0]) > maxClusterIDs || len(b) < 1+8*int(b[0]) {
		return nil, nil, fmt.Errorf("%w: invalid cluster ID list in the handshake", errHello)
	}
	n := int(b[0])
	for b = b[1:]; len(ids) < n; b = b[8:] {
		ids = append(ids, ClusterID{ID: binary.BigEndian.Uint32(b), Born: binary.BigEndian.Uint32(b[4:])})
	}
	if !slices.IsSortedFunc(ids, ClusterID.Compare) {
		return nil, nil, fmt.Errorf("%w: cluster IDs in the handshake are out of order", errHello)
	}
	return ids, b, nil
}

func appendHandshake(b []byte, kind byte, body []byte) []byte {
	b = append(b, magic...)
	b = append(b, kind)
	b = binary.BigEndian.AppendUint16(b, uint16(len(body)))
	return append(b, body...)
}

func appendString(b []byte, s string) []byte {
	b = binary.BigEndian.AppendUint16(b, uint16(len(s)))
	return append(b, s...)
}

func appendHello(b []byte, h hello) []byte { return appendHelloKind(b, kindHello, h) }

// appendHelloKind appends h to b as a handshake message of the given kind.
func appendHelloKind(b []byte, kind byte, h hello) []byte {
	body := binary.BigEndian.AppendUint16(nil, helloVersion)
	body = binary.BigEndian.AppendUint64(body, h.inc)
	body = appendString(body, h.cluster)
	body = appendString(body, h.name)
	body = appendString(body, h.addr)
	return appendHandshake(b, kind, h.helloExt.append(body))
}

func appendRefusal(b []byte, e refusedError) []byte {
	body := appendString([]byte{byte(e.code)}, e.name)
	body = appendString(body, e.text[:min(len(e.text), maxText)])
	return appendHandshake(b, kindRefuse, e.helloExt.append(body))
}

// readHello reads the answer to a hello. It returns a refusal as a *refusedError.
func readHello(r io.Reader) (hello, error) {
	kind, h, err := readHandshake(r)
	if err == nil && kind != kindHello {
		err = fmt.Errorf("%w: the peer answered the handshake with unexpected message type %d", errHello, kind)
	}
	return h, err
}

// readHandshake reads exactly one handshake message from r, without reading ahead. It
// returns a refusal as a *refusedError.
func readHandshake(r io.Reader) (kind byte, h hello, err error) {
	var head [len(magic) + 3]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return 0, hello{}, err
	}
	if string(head[:len(magic)]) != magic {
		return 0, hello{}, fmt.Errorf("%w: the data does not start with the magic bytes of a meshkv handshake", errHello)
	}
	kind = head[len(magic)]
	n := int(binary.BigEndian.Uint16(head[len(magic)+1:]))
	if n > maxHello {
		return kind, hello{}, fmt.Errorf("%w: the handshake message is too large (%d bytes)", errHello, n)
	}
	body := make([]byte, n)
	if _, err := io.ReadFull(r, body); err != nil {
		return kind, hello{}, err
	}
	switch kind {
	case kindHello, kindAPI, kindServer, kindRelay, kindGateway:
		h, err = parseHello(body)
	case kindRefuse:
		err = parseRefusal(body)
	default:
		err = fmt.Errorf("%w: unknown handshake message type %d", errHello, kind)
	}
	return kind, h, err
}

func parseRefusal(b []byte) (err error) {
	if len(b) < 1 {
		return fmt.Errorf("%w: the handshake message is too short", errHello)
	}
	e := &refusedError{code: refusal(b[0])}
	if e.name, b, err = cutString(b[1:], maxName); err != nil {
		return err
	}
	if e.text, b, err = cutString(b, maxText); err != nil {
		return err
	}
	if e.helloExt, err = parseHelloExt(b); err != nil {
		return err
	}
	return e
}

func parseHello(b []byte) (h hello, err error) {
	if len(b) < 10 {
		return h, fmt.Errorf("%w: the handshake message is too short", errHello)
	}
	if v := binary.BigEndian.Uint16(b); v != helloVersion {
		return h, &refusedError{code: refusedVersion, text: fmt.Sprintf("peer has version %d, this node has %d", v, helloVersion)}
	}
	h.inc = binary.BigEndian.Uint64(b[2:])
	b = b[10:]
	if h.cluster, b, err = cutString(b, maxCluster); err != nil {
		return h, err
	}
	if h.name, b, err = cutString(b, maxName); err != nil {
		return h, err
	}
	if h.addr, b, err = cutString(b, maxAddr); err != nil {
		return h, err
	}
	if h.helloExt, err = parseHelloExt(b); err != nil {
		return h, err
	}
	if h.inc == 0 {
		return h, fmt.Errorf("%w: the handshake has no process ID (incarnation)", errHello)
	}
	if _, err := netip.ParseAddrPort(h.addr); err != nil { // must be an IP address: it is dialed without a DNS lookup
		return h, fmt.Errorf("%w: the advertised address in the handshake is not ip:port", errHello)
	}
	if err := checkName(h.name); err != nil {
		return h, fmt.Errorf("%w: %w", errHello, err)
	}
	return h, nil
}

func cutString(b []byte, limit int) (string, []byte, error) {
	if len(b) < 2 {
		return "", nil, fmt.Errorf("%w: the handshake message is too short", errHello)
	}
	n := int(binary.BigEndian.Uint16(b))
	if n > limit || n > len(b)-2 {
		return "", nil, fmt.Errorf("%w: a string of %d bytes in the handshake is too long or truncated", errHello, n)
	}
	return string(b[2 : 2+n]), b[2+n:], nil
}
