// Package textfile reads text that people have saved. Windows editors add a byte order mark,
// and PowerShell's redirection writes UTF-16. Every reader of such input uses this package.
package textfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"unicode/utf16"
	"unicode/utf8"
)

// ReadFile is like os.ReadFile, but decodes the contents with [Decode].
func ReadFile(path string) ([]byte, error) {
	raw, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	text, err := Decode(raw)
	if err != nil {
		return nil, &os.PathError{Op: "read", Path: path, Err: err}
	}
	return text, nil
}

// Read reads r to its end, and decodes the result with [Decode]. If the text is longer than
// limit, Read may stop early, and returns more than limit bytes of no particular meaning.
func Read(r io.Reader, limit int) ([]byte, error) {
	rawLimit := 2*int64(limit) + 3 // UTF-16 at most doubles the size, and a byte order mark has up to 3 bytes
	raw, err := io.ReadAll(io.LimitReader(r, rawLimit+1))
	if err != nil || int64(len(raw)) > rawLimit {
		return raw, err
	}
	return Decode(raw)
}

// Decode removes a byte order mark, and converts UTF-16 that has one to UTF-8. It returns any
// other input unchanged, even if it is not valid UTF-8.
func Decode(raw []byte) ([]byte, error) {
	has := func(mark string) bool { return bytes.HasPrefix(raw, []byte(mark)) }
	switch {
	case has("\xff\xfe\x00\x00"), has("\x00\x00\xfe\xff"):
		return nil, errors.New("the file is UTF-32; save it as UTF-8")
	case has("\xff\xfe"):
		return decodeUTF16(raw[2:], binary.LittleEndian)
	case has("\xfe\xff"):
		return decodeUTF16(raw[2:], binary.BigEndian)
	}
	return bytes.TrimPrefix(raw, []byte("\ufeff")), nil
}

// decodeUTF16 rejects unpaired surrogates, which utf16.Decode would silently replace.
func decodeUTF16(in []byte, order binary.ByteOrder) (out []byte, err error) {
	for len(in) >= 2 {
		c := rune(order.Uint16(in))
		if utf16.IsSurrogate(c) {
			if len(in) < 4 {
				break
			}
			if c = utf16.DecodeRune(c, rune(order.Uint16(in[2:]))); c == utf8.RuneError {
				break
			}
			in = in[2:]
		}
		out, in = utf8.AppendRune(out, c), in[2:]
	}
	if len(in) > 0 {
		return nil, fmt.Errorf("line %d: invalid or truncated UTF-16; save the file as UTF-8", 1+bytes.Count(out, []byte("\n")))
	}
	return out, nil
}
