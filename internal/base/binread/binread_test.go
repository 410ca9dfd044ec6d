package binread

import "testing"

func TestEveryTruncationFails(t *testing.T) {
	message := []byte{0x01, 0x02, 0xac, 0x02, 2, 'h', 'i'}
	for n := range len(message) + 1 {
		r := New(message[:n])
		fixed, varint, text := r.Fixed(2), r.Uvarint(), string(r.Bytes(r.Uvarint()))
		if want := n < len(message); r.Failed() != want || r.Len() != 0 {
			t.Errorf("%d bytes: Failed = %v and Len = %d, want %v and 0", n, r.Failed(), r.Len(), want)
		}
		if !r.Failed() && (fixed != 0x0102 || varint != 300 || text != "hi") {
			t.Errorf("got %#x, %d and %q", fixed, varint, text)
		}
	}
}
