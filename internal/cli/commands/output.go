package commands

import (
	"bufio"
	"unicode/utf8"

	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/format/display"
)

// Output formats, selected with -o.
const (
	formatTable = "table"
	formatJSON  = "json"
	formatRaw   = "raw"
)

func checkFormat(f string) error {
	switch f {
	case formatTable, formatJSON, formatRaw:
		return nil
	}
	return usererr.Usagef("-o %q: the output formats are table, json and raw", f)
}

// printJSON writes v to stdout as one line of JSON.
func (a *app) printJSON(v any) error { return display.WriteJSON(a.stdout, v) }

// buffered calls fn with a buffered writer for stdout, and flushes it afterwards.
func (a *app) buffered(fn func(w *bufio.Writer) error) error {
	w := bufio.NewWriterSize(a.stdout, 64<<10)
	err := fn(w)
	if ferr := w.Flush(); err == nil {
		err = ferr
	}
	return err
}

// jsonKey returns key as text if it is valid UTF-8, and otherwise as bytes, which JSON
// encodes in base64.
func jsonKey(key string) (text string, b64 []byte) {
	if utf8.ValidString(key) {
		return key, nil
	}
	return "", []byte(key)
}
