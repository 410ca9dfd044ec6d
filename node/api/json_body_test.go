package api

import (
	"encoding/json"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"
)

func TestReadErrorAfterValueIsNoSecondValue(t *testing.T) {
	broken := errors.New("connection reset")
	d := json.NewDecoder(io.MultiReader(strings.NewReader("{} "), iotest.ErrReader(broken)))
	if err := d.Decode(new(any)); err != nil {
		t.Fatal(err)
	}
	if err := checkEnd(d); !errors.Is(err, broken) {
		t.Errorf("got %v, want %v", err, broken)
	}
}
