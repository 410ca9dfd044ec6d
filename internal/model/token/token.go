// Package token encodes consistency tokens. A consistency token describes, in at most
// MaxBytes of text, the writes to one eventual keyspace that a client has seen. A
// replica that has all those writes can serve the client without going back in time,
// which provides the session guarantees of Terry et al. 1994.
//
// A [Token] is a list of parts. A [Part] identifies writes by their dots, or by a
// reference to the replica that issued the part (the issuer). A dot is the unique ID of
// a write: the writer's incarnation and a sequence number. A replica's clock is the set
// of dots that the replica has seen.
//
// A simpler token would be a timestamp, with readers waiting until every writer has
// passed it. But one dead node would then block every reader. See
// docs/design/replicas.md.
package token

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/binread"
)

const (
	// MaxBytes is the maximum length of an encoded token.
	MaxBytes = 512
	// MaxParts is the number of parts that are guaranteed to fit into a token. Parts
	// that name no issuing replica do not count; maxAnonymousBytes limits those.
	MaxParts = 16

	// maxAnonymousBytes limits the total encoded size of the parts that name no issuing
	// replica. They need their own limit because Join cannot shrink them: it shrinks a
	// part by replacing the list of writes with a reference to the issuer. The limit
	// leaves enough room for the parts of 8 concurrent operations.
	maxAnonymousBytes = 176

	prefix   = "s." // distinguishes a token from the text of a client.Version
	format   = 1
	maxSpans = 128
)

// Errors of this package.
var (
	// ErrMalformed means that the text is not a token, or is corrupted.
	ErrMalformed = errors.New("malformed consistency token")
	// ErrTooLong means that the encoded token would exceed MaxBytes.
	ErrTooLong = errors.New("consistency token is too long")
)

// A Kind specifies how a [Part] identifies its writes.
type Kind uint8

// The kinds of parts. The values are part of the encoding.
const (
	// Whole means that Dots lists the IDs of all writes that the part covers. A Whole
	// part that names no issuing replica stays valid even after the keyspace is removed
	// and recreated.
	Whole Kind = iota
	// Summed means that Dots lists write IDs for only some writers, where a writer is one
	// run (incarnation) of a node. The field Rest is a hash of the writes of all other
	// writers, and the field Newest is the newest of those other writers.
	Summed
	// Asked means that the part lists no writes. To learn which writes it covers, a
	// replica must ask the issuing replica for its clock (the set of writes that it has
	// seen).
	Asked
	// Seen means that Dots lists writes that the issuing replica received out of order.
	// A read has returned their values, although the replica's clock (its record of
	// received writes) did not include them yet.
	Seen
)

// A Replica identifies the issuer of a part, which is the replica of the keyspace on
// one node. If the node closes the replica and opens it again, the result is a
// different Replica.
type Replica struct {
	Inc crdt.Inc // identifies the node by one of its incarnations (the ID of one run)
	ID  uint32   // random; distinguishes this replica from the node's earlier and later ones
}

// A Sum is a hash of a set of clock entries. It has the same fields as reconcile.Sum.
type Sum struct{ Hash, Count uint64 }

// A Part identifies a set of writes that a client has seen.
type Part struct {
	Kind Kind
	// Provisional is true if the issuing node created the keyspace before its first sync
	// with a peer. At that time the node could not know the keyspace's generation, which
	// changes when the keyspace is removed and recreated. The writes may therefore belong
	// to a later generation than Token.Generation.
	Provisional bool
	Issuer      Replica // the replica that had the writes; may be zero for Whole and Seen only
	Version     uint64  // increases whenever the state of the issuing replica changes
	Dots        crdt.Dots
	Newest      crdt.Inc // for Summed: the newest incarnation that Rest covers
	Rest        Sum      // for Summed: hash of the clock entries that Dots does not list
}

// Single reports whether the part was built from the versions of individual writes
// (client.Version), rather than issued by a replica. Such a part stays valid if the
// keyspace is removed and recreated.
func (p *Part) Single() bool { return p.Kind == Whole && p.Issuer == Replica{} }

// A Token identifies all the writes to a keyspace that a client has seen.
type Token struct {
	// Keyspace is the KeyspaceHash of the keyspace name. It is 0 if the token was built
	// only from the versions of individual writes, which do not name a keyspace.
	Keyspace   uint32
	Generation uint64 // generation of the keyspace, which increases when the keyspace is removed
	Parts      []Part
}

// KeyspaceHash returns the hash of a keyspace name, for Token.Keyspace. The result is
// never 0.
func KeyspaceHash(name string) uint32 { return uint32(xxhash.Sum64String(name)) | 1 }

// Text encodes t. It returns ErrTooLong if the result would exceed MaxBytes.
func (t *Token) Text() (string, error) {
	if len(t.Parts) > 2*MaxParts {
		return "", fmt.Errorf("%w: it combines %d parts (results of separate operations)", ErrTooLong, len(t.Parts))
	}
	b := withChecksum(t.body())
	n := len(prefix) + base64.RawURLEncoding.EncodedLen(len(b))
	if n > MaxBytes {
		return "", fmt.Errorf("%w: %d bytes", ErrTooLong, n)
	}
	text := make([]byte, 0, n)
	text = append(text, prefix...)
	return string(base64.RawURLEncoding.AppendEncode(text, b)), nil
}

func (t *Token) body() []byte {
	b := []byte{format}
	b = binary.BigEndian.AppendUint32(b, t.Keyspace)
	b = binary.AppendUvarint(b, t.Generation)
	b = append(b, byte(len(t.Parts)))
	for i := range t.Parts {
		b = t.Parts[i].append(b)
	}
	return b
}

// withChecksum returns body followed by its checksum, which detects a corrupted or
// truncated token.
func withChecksum(body []byte) []byte {
	return binary.BigEndian.AppendUint32(slices.Clip(body), uint32(xxhash.Sum64(body)))
}

// Flags in the first byte of an encoded part, whose low bits hold the Kind.
const (
	flagIssuer      = 1 << 4 // the issuer and version follow
	flagProvisional = 1 << 5
)

func (p *Part) append(b []byte) []byte {
	if p.Issuer == (Replica{}) {
		b = append(b, byte(p.Kind))
	} else {
		head := byte(p.Kind) | flagIssuer
		if p.Provisional {
			head |= flagProvisional
		}
		b = append(b, head)
		b = binary.BigEndian.AppendUint64(b, uint64(p.Issuer.Inc))
		b = binary.BigEndian.AppendUint32(b, p.Issuer.ID)
		b = binary.AppendUvarint(b, p.Version)
	}
	if p.Kind == Summed {
		b = binary.BigEndian.AppendUint64(b, uint64(p.Newest))
		b = binary.BigEndian.AppendUint64(b, p.Rest.Hash)
		b = binary.AppendUvarint(b, p.Rest.Count)
	}
	if p.Kind == Asked {
		return b
	}
	b = binary.AppendUvarint(b, uint64(len(p.Dots)))
	var last crdt.Span
	for _, sp := range p.Dots { // sorted, so delta encoding keeps the varints short
		b = binary.AppendUvarint(b, uint64(sp.Inc-last.Inc))
		if sp.Inc != last.Inc {
			last.Hi = 0
		}
		b = binary.AppendUvarint(b, sp.Lo-last.Hi-1)
		b = binary.AppendUvarint(b, sp.Hi-sp.Lo)
		last = sp
	}
	return b
}

// Parse is the inverse of Text. It also accepts the text of a client.Version, as a
// token for that single write. Errors match ErrMalformed.
func Parse(text string) (t Token, err error) {
	body, ours := strings.CutPrefix(text, prefix)
	if !ours {
		return parseVersion(text)
	}
	b, err := base64.RawURLEncoding.Strict().DecodeString(body)
	if err != nil || len(text) > MaxBytes || strings.ContainsAny(text, "\r\n") {
		return t, errNotToken
	}
	return parse(b)
}

var errNotToken = fmt.Errorf("%w: not issued by an eventual keyspace; pass the whole consistency token of an earlier write", ErrMalformed)

// parseVersion parses the text of a client.Version: an incarnation and a sequence
// number in hex, separated by a hyphen.
func parseVersion(text string) (t Token, err error) {
	inc, seq, _ := strings.Cut(text, "-")
	i, err1 := strconv.ParseUint(inc, 16, 64)
	q, err2 := strconv.ParseUint(seq, 16, 64)
	if err1 != nil || err2 != nil || i == 0 || q == 0 {
		return t, errNotToken
	}
	return Token{Parts: []Part{{Dots: crdt.DotsOf(crdt.Dot{Inc: crdt.Inc(i), Seq: q})}}}, nil
}

func parse(b []byte) (t Token, err error) {
	if len(b) < 5 {
		return t, errNotToken
	}
	body, sum := b[:len(b)-4], binary.BigEndian.Uint32(b[len(b)-4:])
	switch {
	case uint32(xxhash.Sum64(body)) != sum:
		return t, fmt.Errorf("%w: it was modified or truncated", ErrMalformed)
	case body[0] != format:
		return t, fmt.Errorf("%w: it has format %d, but this node supports only format %d", ErrMalformed, body[0], format)
	}
	d := decoder{binread.New(body[1:])}
	t.Keyspace = uint32(d.Fixed(4))
	t.Generation = d.uvarint()
	n := int(d.Fixed(1))
	for range n {
		if d.Failed() || n > 2*MaxParts {
			break
		}
		t.Parts = append(t.Parts, d.part())
	}
	if d.Failed() || d.Len() > 0 || len(t.Parts) != n {
		return Token{}, fmt.Errorf("%w: it has invalid contents", ErrMalformed)
	}
	return t, nil
}

// A decoder reads the fields of a token.
type decoder struct{ binread.Reader }

// uvarint accepts only the shortest encoding of a number.
func (d *decoder) uvarint() uint64 {
	before := d.Len()
	u := d.Uvarint()
	if size := before - d.Len(); size > 1 && u>>(7*(size-1)) == 0 {
		d.Fail()
	}
	return u
}

func (d *decoder) part() (p Part) {
	head := byte(d.Fixed(1))
	p.Kind, p.Provisional = Kind(head&^(flagIssuer|flagProvisional)), head&flagProvisional != 0
	if head&flagIssuer != 0 {
		p.Issuer = Replica{crdt.Inc(d.Fixed(8)), uint32(d.Fixed(4))}
		p.Version = d.uvarint()
	}
	anonymous := p.Issuer == Replica{}
	if p.Kind > Seen || anonymous && (head&(flagIssuer|flagProvisional) != 0 || p.Kind == Summed || p.Kind == Asked) {
		d.Fail()
	}
	switch p.Kind {
	case Summed:
		p.Newest = crdt.Inc(d.Fixed(8))
		p.Rest = Sum{d.Fixed(8), d.uvarint()}
	case Asked:
		return p
	}
	n := d.uvarint()
	if n > maxSpans {
		d.Fail()
		return p
	}
	var last crdt.Span
	for range n {
		sp := d.span(last)
		if d.Failed() {
			return p
		}
		p.Dots = append(p.Dots, sp)
		last = sp
	}
	return p
}

// span decodes a range of consecutive write IDs. The range is delta-encoded relative to
// last, the previous range.
func (d *decoder) span(last crdt.Span) (sp crdt.Span) {
	incDelta, gap, size := d.uvarint(), d.uvarint(), d.uvarint()
	if incDelta > math.MaxUint64-uint64(last.Inc) {
		d.Fail()
	}
	if incDelta > 0 {
		last.Hi = 0
	} else if last.Inc == 0 || gap == 0 { // incarnation 0 is invalid, and adjacent spans must be merged
		d.Fail()
	}
	if last.Hi == math.MaxUint64 || gap > math.MaxUint64-last.Hi-1 || size > math.MaxUint64-last.Hi-1-gap {
		d.Fail()
	}
	lo := last.Hi + 1 + gap
	return crdt.Span{Inc: last.Inc + crdt.Inc(incDelta), Lo: lo, Hi: lo + size}
}

// Join returns a token that covers the writes of both a and b, which must belong to the
// same keyspace. If the result is too large, Join shrinks its largest parts to kind
// [Asked], which refers to the issuing replica instead of listing the writes. Join
// returns ErrTooLong if the token is still too large.
func Join(a, b Token) (Token, error) {
	out := Token{Keyspace: max(a.Keyspace, b.Keyspace), Generation: max(a.Generation, b.Generation)}
	for _, t := range []Token{a, b} {
		for _, p := range t.Parts {
			// Skip parts from before the keyspace was removed and recreated, because
			// their writes no longer exist.
			if t.Generation == out.Generation || p.Provisional || p.Single() {
				out.add(p)
			}
		}
	}
	anonymous := 0
	for i := range out.Parts {
		if p := &out.Parts[i]; p.Issuer == (Replica{}) {
			anonymous += len(p.append(nil))
		}
	}
	if anonymous > maxAnonymousBytes {
		return Token{}, fmt.Errorf("%w: it lists too many individual writes", ErrTooLong)
	}
	for {
		_, err := out.Text()
		if err == nil {
			return out, nil
		}
		largest, size := -1, 0
		for i := range out.Parts {
			p := &out.Parts[i]
			if n := len(p.append(nil)); p.Issuer != (Replica{}) && p.Kind != Asked && n > size {
				largest, size = i, n
			}
		}
		if largest < 0 {
			return Token{}, err
		}
		p := &out.Parts[largest]
		*p = Part{Kind: Asked, Provisional: p.Provisional, Issuer: p.Issuer, Version: p.Version}
	}
}

// add merges p into t. If t has a part from the same issuing replica, only the newer of
// the two is kept. If p has no issuer, it is combined with an existing part that has
// the same kind and no issuer.
func (t *Token) add(p Part) {
	for i := range t.Parts {
		switch q := &t.Parts[i]; {
		case p.Issuer == (Replica{}) && q.Issuer == p.Issuer && q.Kind == p.Kind:
			q.Dots = q.Dots.Union(p.Dots)
			return
		case p.Issuer == (Replica{}) || q.Issuer != p.Issuer:
		case q.Version < p.Version || q.Version == p.Version && q.Kind == Asked:
			*q = p
			return
		default:
			return
		}
	}
	t.Parts = append(t.Parts, p)
}

// Without returns a copy of t that omits the parts that also appear in the token known.
func (t Token) Without(known Token) Token {
	t.Parts = slices.DeleteFunc(slices.Clone(t.Parts), func(p Part) bool {
		return slices.ContainsFunc(known.Parts, p.equal)
	})
	return t
}

func (p *Part) equal(q Part) bool {
	return p.Kind == q.Kind && p.Provisional == q.Provisional && p.Issuer == q.Issuer && p.Version == q.Version && p.Newest == q.Newest && p.Rest == q.Rest && slices.Equal(p.Dots, q.Dots)
}
