package api

import (
	"encoding/json"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"
)

func TestOnlyTextAfterBodyIsRejected(t *testing.T) {
	for text, rejected := range map[string]bool{"{}": false, "{} \n": false, "{} {}": true, `{}"`: true, "{} t": true, "{},": true, "{} 1e999": true} {
		for _, end := range []error{io.EOF, io.ErrUnexpectedEOF, errors.New("connection reset")} {
			d := json.NewDecoder(io.MultiReader(iotest.OneByteReader(strings.NewReader(text)), iotest.ErrReader(end)))
			if err := d.Decode(new(any)); err != nil {
				t.Fatal(err)
			}
			if err := checkEnd(d); (err != nil) != rejected {
				t.Errorf("%q and then %v: got %v, want an error: %v", text, end, err, rejected)
			}
		}
	}
}
