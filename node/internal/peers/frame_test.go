package peers

import (
	"bytes"
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/node/holdings"
)

func TestInterest(t *testing.T) {
	for name, i := range map[string]holdings.Interest{
		"none": {Held: map[holdings.ID]uint64{}},
		"some": {Held: map[holdings.ID]uint64{{Name: "a", Gen: 0}: 3, {Name: "b", Gen: 7}: 1 << 40}, Named: []string{"a", "c"}},
		"all":  {All: true, Held: map[holdings.ID]uint64{{Name: "a", Gen: 2}: 1}, Without: []string{"x", "y"}},
	} {
		frame := appendInterest(nil, i)
		if got, err := parseInterest(frame[2:]); err != nil || !reflect.DeepEqual(got, i) {
			t.Errorf("%s: got %+v, %v", name, got, err)
		}
		for n := 2; n < len(frame); n++ {
			if _, err := parseInterest(frame[2:n]); !errors.Is(err, ErrMalformed) {
				t.Errorf("%s cut to %d bytes: %v", name, n, err)
			}
		}
	}
}

func FuzzInterest(f *testing.F) {
	f.Add(appendInterest(nil, holdings.Interest{All: true, Held: map[holdings.ID]uint64{{Name: "a", Gen: 2}: 1}, Without: []string{"x"}})[2:])
	f.Fuzz(func(t *testing.T, b []byte) {
		i, err := parseInterest(b)
		if err != nil {
			return
		}
		again, err := parseInterest(appendInterest(nil, i)[2:])
		if err != nil || !reflect.DeepEqual(i, again) {
			t.Errorf("%+v became %+v, %v", i, again, err)
		}
	})
}

func TestTakeName(t *testing.T) {
	long := strings.Repeat("n", 255)
	for _, c := range []struct {
		name    string
		frame   []byte
		ks      string
		payload []byte
		err     error
	}{
		{"empty", nil, "", nil, ErrMalformed},
		{"short", []byte("\x03ab"), "", nil, ErrMalformed},
		{"no payload", []byte("\x02ab"), "ab", []byte{}, nil},
		{"payload", []byte("\x02abcd"), "ab", []byte("cd"), nil},
		{"longest name", append([]byte{255}, long+"p"...), long, []byte("p"), nil},
		{"longest name missing", append([]byte{255}, long[1:]...), "", nil, ErrMalformed},
	} {
		t.Run(c.name, func(t *testing.T) {
			ks, payload, err := takeName(c.frame)
			if ks != c.ks || !bytes.Equal(payload, c.payload) || !errors.Is(err, c.err) {
				t.Errorf("got %q, %q, %v", ks, payload, err)
			}
		})
	}
}
