package wire

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"runtime"
	"strings"
	"testing"
)

func TestNumbersOfOtherEncoders(t *testing.T) {
	for _, tt := range []struct {
		in   []byte
		want int64
	}{
		{[]byte{0xff}, -1}, {[]byte{0xe0}, -32}, {[]byte{0xd0, 0x80}, -128}, {[]byte{0xd1, 0xff, 0}, -256}, {[]byte{0xd2, 0, 0, 1, 0}, 256},
		{[]byte{0x7f}, 127}, {[]byte{0xcc, 0xff}, 255}, {[]byte{0xd3, 0x80, 0, 0, 0, 0, 0, 0, 0}, -1 << 63},
	} {
		d := Decoder{b: tt.in}
		if got := d.Int(); got != tt.want || d.err != nil || d.left() > 0 {
			t.Errorf("int %x: got %d, %v", tt.in, got, d.err)
		}
		d = Decoder{b: tt.in}
		if got := d.Uint(); (d.err == nil) != (tt.want >= 0) || tt.want >= 0 && got != uint64(tt.want) {
			t.Errorf("uint %x: got %d, %v", tt.in, got, d.err)
		}
	}
	d := Decoder{b: []byte{0xcf, 0xff, 0, 0, 0, 0, 0, 0, 0}}
	if d.Int(); !errors.Is(d.err, ErrFrame) {
		t.Errorf("a number beyond int64: got %v", d.err)
	}
}

func TestReadFrame(t *testing.T) {
	head := func(n uint32, rest string) string {
		return string(binary.BigEndian.AppendUint32(nil, encodeLength(n))) + rest
	}
	sealed := func(payload string) string {
		b, at := OpenFrame(nil)
		return string(SealFrame(append(b, payload...), at))
	}
	changed := func(at int) string {
		b := []byte(sealed("abc"))
		b[at] ^= 1
		return string(b) + "more"
	}
	big := strings.Repeat("x", 300<<10)
	for _, tt := range []struct {
		name, in string
		want     string
		err      error
	}{
		{"one", sealed("abc") + "d", "abc", nil},
		{"large", sealed(big), big, nil},
		{"end", "", "", io.EOF},
		{"half a length", "\x00\x00", "", io.ErrUnexpectedEOF},
		{"half a checksum", head(3, "ab"), "", io.ErrUnexpectedEOF},
		{"half a payload", sealed("abc")[:HeaderBytes+2], "", io.ErrUnexpectedEOF},
		{"no payload", sealed("abc")[:HeaderBytes], "", io.ErrUnexpectedEOF},
		{"corrupted length", changed(lengthBytes - 1), "", ErrFrame},
		{"corrupted length that exceeds the input", changed(1)[:HeaderBytes+3], "", ErrFrame},
		{"corrupted checksum", changed(lengthBytes), "", ErrFrame},
		{"corrupted payload", changed(HeaderBytes + 1), "", ErrFrame},
		{"empty", head(0, "x"), "", ErrFrame},
		{"too long", head(1<<20+1, "x"), "", ErrFrame},
	} {
		got, err := ReadFrame(bufio.NewReader(strings.NewReader(tt.in)), make([]byte, 0, 2), 1<<20)
		if string(got) != tt.want || !errors.Is(err, tt.err) {
			t.Errorf("%s: got %.10q, %v; want %.10q, %v", tt.name, got, err, tt.want, tt.err)
		}
	}
}

// Reading a frame that fits the buffer does not allocate.
func TestReadFrameReusesBuffer(t *testing.T) {
	b, at := OpenFrame(nil)
	frame := SealFrame(append(b, "payload"...), at)
	in, buf := bytes.NewReader(frame), make([]byte, 0, 64)
	r := bufio.NewReader(in)
	if n := testing.AllocsPerRun(100, func() {
		in.Reset(frame)
		r.Reset(in)
		if _, err := ReadFrame(r, buf, 64); err != nil {
			t.Fatal(err)
		}
	}); n != 0 {
		t.Errorf("%v allocations for a frame, want 0", n)
	}
}

// A large declared length allocates little until the bytes arrive.
func TestReadFrameAllocates(t *testing.T) {
	in := append(binary.BigEndian.AppendUint32(nil, encodeLength(MaxReply)), "checksum"...)
	const runs = 100
	r := bytes.NewReader(in)
	br := bufio.NewReader(r)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for range runs {
		r.Reset(in)
		br.Reset(r)
		ReadFrame(br, nil, MaxReply)
	}
	runtime.ReadMemStats(&after)
	bytesPer := (after.TotalAlloc - before.TotalAlloc) / runs
	if most := uint64(128 << 10); bytesPer > most {
		t.Errorf("got %d bytes allocated for a payload that never arrived, want at most %d", bytesPer, most)
	}
}

// An Error reply is decoded correctly whether the node sends all fields or only the
// oldest ones.
func TestFailure(t *testing.T) {
	want := Failure{Code: "write_concern", Message: "too few", Detail: "detail", Acked: 1, Want: 300, Token: "5-1"}
	frame := AppendFailure(nil, 7, &want)
	d := NewDecoder(frame[HeaderBytes:])
	id, typ, fields := d.ReplyHead()
	if got := d.Failure(fields); got != want || id != 7 || typ != Error || d.End() != nil {
		t.Errorf("got %d %d %+v, %v; want %+v", id, typ, got, d.Err(), want)
	}
	b := AppendBin(AppendBin(AppendReplyHead(nil, 7, Error, 1), "not_found"), "nothing") // the format of an older node
	d = NewDecoder(b)
	_, _, fields = d.ReplyHead()
	if got := d.Failure(fields); got != (Failure{Code: "not_found", Message: "nothing"}) || d.End() != nil {
		t.Errorf("of an older node: got %+v, %v", got, d.Err())
	}
}

// AppendBody produces the same bytes as AppendBin.
func TestAppendBody(t *testing.T) {
	for _, n := range []int{0, 1, 255, 256, 65535, 65536} {
		v := strings.Repeat("v", n)
		got := AppendBody([]byte("before"), func(b []byte) []byte { return append(b, v...) })
		if want := AppendBin([]byte("before"), v); !bytes.Equal(got, want) {
			t.Errorf("%d bytes: output differs from AppendBin", n)
		}
	}
}

// A count of 2^31 or more would be negative as a 32-bit int.
func TestHugeCountsAreRejected(t *testing.T) {
	for _, lead := range []byte{0xdd, 0xdf} { // array 32, map 32
		for _, top := range []byte{0x40, 0x80, 0xff} {
			input := []byte{lead, top, 0, 0, 0, 1}
			skip, array := NewDecoder(input), NewDecoder(input)
			skip.Skip(1, 0)
			if n := array.Array(); n != 0 || array.Err() == nil || skip.Err() == nil {
				t.Errorf("% x: Array returned %d, %v; Skip failed with %v; want errors", input, n, array.Err(), skip.Err())
			}
		}
	}
}
