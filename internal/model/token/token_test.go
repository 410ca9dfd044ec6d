package token

import (
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/crdt"
)

func genDots(t *rapid.T, label string) (dots crdt.Dots) {
	for range rapid.IntRange(0, 6).Draw(t, label) {
		lo := rapid.Uint64Range(1, 9).Draw(t, "lo")
		dots = dots.Union(crdt.Dots{{Inc: crdt.Inc(rapid.Uint64Range(1, 4).Draw(t, "inc")), Lo: lo, Hi: lo + rapid.Uint64Range(0, 3).Draw(t, "more")}})
	}
	return dots
}

func genPart(t *rapid.T) Part {
	p := Part{Kind: Kind(rapid.IntRange(0, 3).Draw(t, "kind"))}
	if p.Kind == Summed || p.Kind == Asked || p.Kind == Whole && rapid.Bool().Draw(t, "named") {
		p.Issuer = Replica{crdt.Inc(rapid.Uint64Range(1, 3).Draw(t, "replica")), rapid.Uint32Range(1, 2).Draw(t, "life")}
		p.Version, p.Provisional = rapid.Uint64Range(0, 300).Draw(t, "version"), rapid.Bool().Draw(t, "early")
	}
	if p.Kind == Summed {
		p.Newest, p.Rest = crdt.Inc(rapid.Uint64().Draw(t, "newest")), Sum{rapid.Uint64().Draw(t, "hash"), rapid.Uint64().Draw(t, "count")}
	}
	if p.Kind != Asked {
		p.Dots = genDots(t, "spans")
	}
	return p
}

func genToken(t *rapid.T) Token {
	return Token{
		Keyspace: 7, Generation: rapid.Uint64Range(0, 1).Draw(t, "generation"),
		Parts: rapid.SliceOfN(rapid.Custom(genPart), 0, 4).Draw(t, "parts"),
	}
}

func TestTextRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := genToken(t)
		text, err := want.Text()
		if err != nil {
			t.Skip(err)
		}
		if len(text) > MaxBytes {
			t.Fatalf("%d bytes", len(text))
		}
		got, err := Parse(text)
		if err != nil || len(got.Parts) != len(want.Parts) || len(got.Parts) > 0 && !reflect.DeepEqual(got, want) {
			t.Fatalf("got %+v, %v, want %+v", got, err, want)
		}
		for i := range text { // any modification or truncation must be rejected
			if text[i] != 'x' {
				if _, err := Parse(text[:i] + "x" + text[i+1:]); err == nil {
					t.Fatalf("Parse accepted a token with byte %d changed", i)
				}
			}
			if _, err := Parse(text[:i]); err == nil {
				t.Fatalf("Parse accepted a token truncated at byte %d", i)
			}
		}
	})
}

func TestParseRejectsOtherText(t *testing.T) {
	for _, text := range []string{"", "nonsense", "s.", "s.AAAA", "5", "5-0", "0-5", "-", "S.x", strings.Repeat("s.", 400)} {
		if got, err := Parse(text); !errors.Is(err, ErrMalformed) {
			t.Errorf("%q: got %+v, %v", text, got, err)
		}
	}
	got, err := Parse("1f-a")
	if err != nil || !slices.Equal(got.Parts[0].Dots, crdt.Dots{{Inc: 0x1f, Lo: 10, Hi: 10}}) {
		t.Errorf("a version: got %+v, %v", got, err)
	}
}

// covers reports whether t makes a reader wait for the writes of p, either by listing
// them or by referring to their issuer.
func (t *Token) covers(p Part) bool {
	return slices.ContainsFunc(t.Parts, func(q Part) bool {
		if p.Issuer == (Replica{}) {
			return q.Issuer == p.Issuer && q.Kind == p.Kind && slices.Equal(q.Dots.Union(p.Dots), q.Dots)
		}
		return q.Issuer == p.Issuer && (q.Version > p.Version || q.Version == p.Version && (q.Kind == Asked || q.equal(p) || p.Kind != q.Kind))
	})
}

func TestJoinCoversBothTokens(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		a, b := genToken(t), genToken(t)
		unique := func(x *Token) { // an issuer always produces the same part for the same version
			for i := range x.Parts {
				if p := &x.Parts[i]; p.Issuer != (Replica{}) {
					*p = Part{Provisional: p.Version < 150, Issuer: p.Issuer, Version: p.Version, Dots: crdt.Dots{{Inc: p.Issuer.Inc, Lo: 1, Hi: p.Version + 1}}}
				}
			}
		}
		unique(&a)
		unique(&b)
		got, err := Join(a, b)
		if err != nil {
			t.Fatal(err)
		}
		for _, of := range []Token{a, b} {
			for _, p := range of.Parts {
				if (of.Generation == got.Generation || p.Provisional || p.Single()) && !got.covers(p) {
					t.Fatalf("%+v is not in %+v", p, got)
				}
			}
		}
	})
}

// Tokens from 16 replicas with many writers each can be joined, because parts shrink to
// references to their issuers.
func TestJoinManyIssuers(t *testing.T) {
	var all Token
	for i := range MaxParts {
		p := Part{Kind: Summed, Issuer: Replica{crdt.NewInc(1<<40+int64(i), 1<<21), 1 << 31}, Version: 1 << 40}
		for w := range 20 {
			p.Dots = append(p.Dots, crdt.Span{Inc: crdt.NewInc(1<<40+int64(w), 7), Lo: 1, Hi: 1 << 40})
		}
		var err error
		if all, err = Join(all, Token{Parts: []Part{p}}); err != nil {
			t.Fatalf("%d: %v", i, err)
		}
		if text, err := all.Text(); err != nil || len(text) > MaxBytes || len(all.Parts) != i+1 {
			t.Fatalf("%d: %d bytes for %d parts, %v", i, len(text), len(all.Parts), err)
		}
	}
	for i, p := range all.Parts {
		if p.Issuer.Inc != crdt.NewInc(1<<40+int64(i), 1<<21) || p.Version != 1<<40 {
			t.Errorf("part %d refers to version %d of %v", i, p.Version, p.Issuer)
		}
	}
	many := Token{Parts: []Part{{Kind: Seen}}}
	for i := range 100 {
		many.Parts[0].Dots = append(many.Parts[0].Dots, crdt.Span{Inc: crdt.NewInc(1<<40+int64(i), 7), Lo: 1, Hi: 1})
	}
	if _, err := Join(all, many); !errors.Is(err, ErrTooLong) {
		t.Errorf("joining too many dots without an issuer: got %v, want ErrTooLong", err)
	}
}

// A token with the maximum number of individual writes still has space for the parts of
// 8 replicas, so the token of a write can always be added.
func TestJoinReservesSpaceForIssuers(t *testing.T) {
	all := Token{Keyspace: 1, Generation: 1 << 62, Parts: []Part{{Kind: Seen}}}
	for i := uint64(1); ; i++ {
		more := Token{Keyspace: 1, Generation: 1 << 62, Parts: []Part{{Kind: Seen, Dots: crdt.Dots{{Inc: 1 << 63, Lo: 2 * i, Hi: 2 * i}}}}}
		joined, err := Join(all, more)
		if err != nil {
			break
		}
		all = joined
	}
	if n := all.Parts[0].Dots.Len(); n < 40 {
		t.Errorf("only %d individual writes fit, want at least 40", n)
	}
	for i := range 8 {
		var err error
		if all, err = Join(all, Token{Keyspace: 1, Generation: 1 << 62, Parts: []Part{{Issuer: Replica{crdt.Inc(1<<63 + uint64(i)), 1 << 31}, Version: 1 << 62}}}); err != nil {
			t.Fatalf("%d: %v", i, err)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, t := range []Token{{}, {Keyspace: 1, Parts: []Part{{Kind: Summed, Issuer: Replica{1, 2}, Dots: crdt.Dots{{Inc: 1, Lo: 2, Hi: 3}}}}}} {
		text, _ := t.Text()
		f.Add(text)
	}
	f.Add("1-1")
	f.Fuzz(func(t *testing.T, text string) {
		got, err := Parse(text)
		if err != nil {
			return
		}
		if again, err := got.Text(); err != nil || again != text && strings.HasPrefix(text, prefix) {
			t.Fatalf("%q parses as %+v, which encodes as %q, %v", text, got, again, err)
		}
	})
}

// invalidBodies returns encodings that Token.body never produces.
func invalidBodies() map[string][]byte {
	head := []byte{format, 0, 0, 0, 1, 0, 1} // generation 0, one part
	with := func(more ...byte) []byte { return append(slices.Clone(head), more...) }
	return map[string][]byte{
		"overlong varint":               append([]byte{format, 0, 0, 0, 1, 0x80, 0}, 0),
		"unknown kind":                  with(byte(Seen)+1, 0),
		"provisional without an issuer": with(flagProvisional, 0),
		"adjacent spans":                with(byte(Seen), 2, 1, 0, 0, 0, 0, 0),
		"incarnation 0":                 with(byte(Seen), 1, 0, 0, 0),
		"sequence number overflow":      with(byte(Seen), 1, 1, 1, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1),
		"trailing bytes":                with(byte(Seen), 0, 0),
		"truncated":                     with(byte(Seen), 1, 1),
	}
}

// The encoding is canonical: Parse rejects anything that Text would not produce.
func TestParseRejectsInvalidBodies(t *testing.T) {
	for name, body := range invalidBodies() {
		if got, err := parse(withChecksum(body)); !errors.Is(err, ErrMalformed) {
			t.Errorf("%s: got %+v, %v", name, got, err)
		}
	}
}

// FuzzBody appends a valid checksum to its input, so that the input reaches the
// decoder.
func FuzzBody(f *testing.F) {
	whole := Token{Keyspace: 1, Parts: []Part{{Kind: Summed, Issuer: Replica{1, 2}, Dots: crdt.Dots{{Inc: 1, Lo: 2, Hi: 3}}}, {Kind: Seen, Dots: crdt.Dots{{Inc: 1, Lo: 2, Hi: 3}, {Inc: 1, Lo: 9, Hi: 9}}}}}
	f.Add(whole.body())
	for _, body := range invalidBodies() {
		f.Add(body)
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		got, err := parse(withChecksum(body))
		if err == nil && !slices.Equal(got.body(), body) {
			t.Fatalf("%x parses as %+v, which encodes as %x", body, got, got.body())
		}
	})
}
