package kvfile

import (
	"bufio"
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"unicode/utf8"
)

// A jsonScanner streams JSON values together with their line numbers.
type jsonScanner struct {
	*jsontext.Decoder
	counter *bufio.Reader // a second cursor over the same text, which counts lines
	offset  int64         // current offset of counter
	line    int           // line number at that offset
}

func newJSONScanner(text *io.SectionReader) *jsonScanner {
	open := func() *bufio.Reader { return bufio.NewReader(io.NewSectionReader(text, 0, text.Size())) }
	// Duplicate names and invalid UTF-8 are reported later, with better advice.
	d := jsontext.NewDecoder(open(), jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	return &jsonScanner{Decoder: d, counter: open(), line: 1}
}

// lineAt returns the line of an offset. Offsets must not decrease between calls.
func (s *jsonScanner) lineAt(offset int64) int {
	for ; s.offset < offset; s.offset++ {
		if c, err := s.counter.ReadByte(); err != nil {
			break
		} else if c == '\n' {
			s.line++
		}
	}
	return s.line
}

// value returns the next value and the line on which it starts.
func (s *jsonScanner) value() (raw json.RawMessage, line int, err error) {
	if raw, err = s.ReadValue(); err != nil {
		return nil, 0, s.explain(err)
	}
	line = s.lineAt(s.InputOffset() - int64(len(raw)))
	if !utf8.Valid(raw) { // reject invalid UTF-8, which encoding/json would silently replace with U+FFFD
		return nil, 0, atLine(line, errors.New("invalid UTF-8; save the file as UTF-8, and put binary data in key_b64 or value_b64 as base64"))
	}
	return raw.Clone(), line, nil
}

// more reports whether the current array or object, or else the input, has another value. It also
// reports true for invalid input, so that the next read returns the error.
func (s *jsonScanner) more() bool {
	kind := s.PeekKind()
	if kind == 0 && s.StackDepth() == 0 {
		_, err := s.ReadToken() // returns the error of PeekKind
		return err != io.EOF
	}
	return kind != ']' && kind != '}'
}

// delimiter consumes a bracket or a brace.
func (s *jsonScanner) delimiter() error {
	_, err := s.ReadToken()
	return s.explain(err)
}

// finish checks that the input ends here.
func (s *jsonScanner) finish() error {
	_, err := s.ReadToken()
	offset := s.InputOffset()
	if syntax, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		offset = syntax.ByteOffset
	} else if err == io.EOF {
		return nil
	} else if err != nil {
		return err
	}
	return atLine(s.lineAt(offset), errors.New("unexpected text after the end of the JSON; remove it, or import it as a separate file"))
}

var section = regexp.MustCompile(`^\[[\w. -]+\]\s*$`)

// explain adds the line number and a suggested fix to a decoder error.
func (s *jsonScanner) explain(err error) error {
	syntax, ok := errors.AsType[*jsontext.SyntacticError](err)
	if !ok {
		return err
	}
	offset, truncated := syntax.ByteOffset, errors.Is(err, io.ErrUnexpectedEOF)
	if truncated {
		offset-- // a final newline starts no line
	}
	switch line := s.lineAt(offset); {
	case bytes.IndexByte(s.UnreadBuffer(), 0) >= 0:
		return atLine(line, errZeroByte)
	case truncated:
		return atLine(line, errors.New("the JSON ends unexpectedly; check whether the file was truncated"))
	default:
		return atLine(line, fmt.Errorf("invalid JSON: %w; look for a missing comma or bracket, and for comments, trailing commas or single quotes, which JSON does not allow", syntax.Err))
	}
}

// readJSON reads an array of records, a sequence of records, or one object of keys. first is the first byte of the JSON.
func (r *reader) readJSON(text *io.SectionReader, first byte) error {
	s := newJSONScanner(text)
	start, _ := s.counter.Peek(256) // a shorter file is fine, and the decoder reports read errors
	if line, _, _ := strings.Cut(strings.TrimSpace(string(start)), "\n"); section.MatchString(line) && !json.Valid([]byte(line)) {
		return atLine(s.lineAt(int64(bytes.IndexByte(start, '['))), errSection)
	}
	if r.Format == Object || r.Format == "" && r.Columns == nil && first == '{' && isObjectOfKeys(newJSONScanner(text)) {
		if first != '{' {
			return errors.New("--format object requires a JSON object such as {\"a\":\"1\"}; use --format json for an array")
		}
		return r.readObject(s)
	}
	if first == '[' {
		if err := s.delimiter(); err != nil {
			return err
		}
	}
	records := recordReader{reader: r}
	for s.more() {
		raw, line, err := s.value()
		if err != nil {
			return err
		}
		if err := records.read(raw, line); err != nil {
			return err
		}
	}
	if first == '[' {
		if err := s.delimiter(); err != nil {
			return err
		}
	}
	records.addNotes()
	return s.finish()
}

// isObjectOfKeys reports whether the input is a single object that maps keys to values,
// such as {"a":"1"}, as opposed to a record such as {"key":"a","value":"1"}.
func isObjectOfKeys(s *jsonScanner) bool {
	raw, _, err := s.value()
	if err != nil || s.more() {
		return false
	}
	members, _ := parseMembers(raw) // ignore the duplicate error: names that differ only in case are distinct keys here
	return !members.resemblesRecord()
}

// readObject reads the members of one object as keys.
func (r *reader) readObject(s *jsonScanner) error {
	if err := s.delimiter(); err != nil {
		return err
	}
	for s.more() {
		name, err := s.ReadToken()
		if err != nil {
			return s.explain(err)
		}
		key := name.String() // the decoder accepts only strings here
		raw, line, err := s.value()
		if err != nil {
			return err
		}
		value, err := valueOf(raw)
		switch {
		case err != nil:
			return atLine(line, fmt.Errorf("key %.60q: %w", key, err))
		case strings.ContainsRune(key, utf8.RuneError):
			return atLine(line, fmt.Errorf("the key %.60q is not valid Unicode; save the file as UTF-8", key))
		case r.Format == "" && (raw[0] == '{' || raw[0] == '['):
			return atLine(line, fmt.Errorf("the value of %.60q is nested; flatten it, extract the records with jq, or pass --format object to store it as JSON text", key))
		}
		if err := r.emit(Record{Line: line, Key: key, Value: value}); err != nil {
			return err
		}
	}
	if err := s.delimiter(); err != nil {
		return err
	}
	return s.finish()
}

// valueOf returns the contents of a string, and the compact JSON text of any other value. Numbers keep their spelling.
func valueOf(raw json.RawMessage) ([]byte, error) {
	switch raw[0] {
	case 'n':
		return nil, errors.New(`the value is null; write "" for an empty value, or remove the key`)
	case '"':
		var text string
		if err := json.Unmarshal(raw, &text); err != nil {
			return nil, err
		}
		const replacement = string(utf8.RuneError)
		if n := strings.Count(text, replacement); n > 0 && n > bytes.Count(raw, []byte(replacement))+bytes.Count(bytes.ToLower(raw), []byte(`\ufffd`)) {
			return nil, errors.New("the string contains an unpaired UTF-16 surrogate; put binary data in key_b64 or value_b64 as base64")
		}
		return []byte(text), nil
	}
	var compact bytes.Buffer
	err := json.Compact(&compact, raw)
	return compact.Bytes(), err
}
