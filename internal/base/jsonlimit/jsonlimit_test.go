package jsonlimit

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"testing/iotest"
)

func TestObjects(t *testing.T) {
	tooMany := errors.New("too many")
	for text, want := range map[string]error{
		`[{},{}]`:                   nil,
		`[{"n{\"{{":"\\"},{},true]`: nil,
		`[{"a":"\\"},{},{}]`:        tooMany,
		`[{},null,null]`:            tooMany,
	} {
		if err := json.NewDecoder(Objects(iotest.OneByteReader(strings.NewReader(text)), 2, tooMany)).Decode(new(any)); err != want {
			t.Errorf("%s: got %v, want %v", text, err, want)
		}
	}
}
