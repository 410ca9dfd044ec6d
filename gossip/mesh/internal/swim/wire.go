package swim

import (
	"encoding/binary"
	"hash/crc32"
	"net"
	"net/netip"

	"github.com/hashicorp/memberlist"
	"github.com/vmihailenco/msgpack/v5"
)

// This file mirrors the unexported wire formats of memberlist and serf.

// memberlist's message types, which are the first byte of a message or stream.
const (
	pingType         = 0
	indirectPingType = 1
	ackType          = 2
	suspectType      = 3
	aliveType        = 4
	deadType         = 5
	pushPullType     = 6
	compoundType     = 7  // a count, one 2-byte length per message, and the messages
	userType         = 8  // carries serf's messages
	crcType          = 12 // a 4-byte CRC followed by another message
	lastType         = 13
	labelMarker      = 244
)

const (
	serfPushPullType = 2   // the first byte of serf's push/pull state
	serfTagsMarker   = 255 // the first byte of serf's encoded tags
)

// An accusation is a suspect or dead message. An alive message has the first two fields too.
type accusation struct {
	Incarnation uint32
	Node        string
	From        string
}

type alive struct {
	Incarnation uint32
	Node        string
	Addr        []byte
	Port        uint16
	Meta        []byte
	Vsn         []uint8
}

type ping struct{ Node string }

type indirectPing struct {
	SeqNo      uint32
	Target     []byte
	Port       uint16
	Node       string
	SourceAddr []byte
	SourcePort uint16
	SourceNode string
}

type ack struct {
	SeqNo   uint32
	Payload []byte
}

// IsTraffic reports whether b can be the first byte of a packet or stream for an Agent: a
// message type, an encryption version or the label marker.
func IsTraffic(b byte) bool { return b <= lastType || b == labelMarker }

// isUpdate reports whether a message type is one that members rebroadcast.
func isUpdate(kind byte) bool {
	return kind == suspectType || kind == aliveType || kind == deadType || kind == userType
}

// encode returns the type byte kind followed by the message.
func encode(kind byte, message any) []byte {
	b, _ := msgpack.Marshal(message) // encoding this package's message types cannot fail
	return append([]byte{kind}, b...)
}

// decode decodes the first message of b into v, and reports whether it is well-formed.
func decode(b []byte, v any) bool { return msgpack.Unmarshal(b[1:], v) == nil }

// withoutCRC strips the checksum header from packet b, if there is one.
func withoutCRC(b []byte) []byte {
	if len(b) > 5 && b[0] == crcType {
		return b[5:]
	}
	return b
}

// isCorrupt reports whether packet b has a wrong checksum, so that memberlist will drop it.
func isCorrupt(b []byte) bool {
	inner := withoutCRC(b)
	return len(inner) < len(b) && crc32.ChecksumIEEE(inner) != binary.BigEndian.Uint32(b[1:])
}

// updateCRC recomputes the checksum of packet b, if it has one.
func updateCRC(b []byte) {
	if inner := withoutCRC(b); len(inner) < len(b) {
		binary.BigEndian.PutUint32(b[1:], crc32.ChecksumIEEE(inner))
	}
}

// hasPiggyback reports whether a packet contains more than one message. Such a packet
// must be sent even if its first message is no longer needed, because memberlist
// assumes that the membership updates in it were transmitted.
func hasPiggyback(b []byte) bool { return withoutCRC(b)[0] == compoundType }

// firstMessage strips the checksum and compound headers from packet b. The result starts with
// the first message, followed by any piggybacked updates.
func firstMessage(b []byte) []byte {
	b = withoutCRC(b)
	if len(b) > 1 && b[0] == compoundType {
		if first := 2 + 2*int(b[1]); first < len(b) {
			return b[first:]
		}
	}
	return b
}

// eachMessage calls f with each message of packet b. It stops at a malformed message, and
// then returns false.
func eachMessage(b []byte, f func(message []byte)) (ok bool) {
	if b = withoutCRC(b); b[0] != compoundType {
		f(b)
		return true
	}
	if len(b) < 2 || len(b) < 2+2*int(b[1]) {
		return false
	}
	for lengths, rest := b[2:2+2*int(b[1])], b[2+2*int(b[1]):]; len(lengths) > 0; lengths = lengths[2:] {
		n := int(binary.BigEndian.Uint16(lengths))
		if n == 0 || n > len(rest) {
			return false
		}
		f(rest[:n])
		rest = rest[n:]
	}
	return true
}

// compound returns a packet that consists of at most 255 messages.
func compound(messages [][]byte) []byte {
	b := []byte{compoundType, byte(len(messages))}
	for _, m := range messages {
		b = binary.BigEndian.AppendUint16(b, uint16(len(m)))
	}
	for _, m := range messages {
		b = append(b, m...)
	}
	return b
}

// MaxTagsSize is the limit for the [TagsSize] of a node's tags.
const MaxTagsSize = memberlist.MetaMaxSize

// TagsSize returns the size of the encoded tags, in bytes.
func TagsSize(tags map[string]string) int { return len(encodeTags(tags)) }

func encodeTags(tags map[string]string) []byte { return encode(serfTagsMarker, tags) }

// decodeTags is the inverse of encodeTags. It returns nil if meta is malformed.
func decodeTags(meta []byte) (tags map[string]string) {
	plausible := len(meta) >= 2 && len(meta) <= MaxTagsSize && meta[0] == serfTagsMarker
	if !plausible || !decode(meta, &tags) {
		return nil
	}
	return tags
}

func addrPort(ip net.IP, port uint16) netip.AddrPort {
	addr, _ := netip.AddrFromSlice(ip)
	return netip.AddrPortFrom(addr.Unmap(), port)
}
