package redis

import (
	"bytes"
	"fmt"
	"math"
	"strconv"
)

// A protocolError describes input that is not RESP. The server reports it and closes the
// connection, because it cannot find the start of the next command.
type protocolError string

func (e protocolError) Error() string { return "Protocol error: " + string(e) }

// maxLengthLine is the length of the longest valid line that announces a count or a size.
const maxLengthLine = len("$-9223372036854775808\r\n")

var errLongCommand = protocolError(fmt.Sprintf("a command has at most %d bytes", maxCommand))

// nextCommand parses one command from b, which must not be empty, and returns its
// arguments and the remaining input. It reuses buf for the arguments, which may alias b.
// If the command is incomplete, the remaining input is all of b.
func nextCommand(b []byte, buf [][]byte) (args [][]byte, left []byte, err error) {
	args = buf[:0]
	if b[0] != '*' {
		line, rest, complete := bytes.Cut(b, []byte{'\n'})
		if !complete {
			return args, b, nil
		}
		args, err = splitInline(line, args)
		return args, rest, err
	}
	count, rest, ok := cutLength(b)
	switch {
	case !ok || count > maxCommand:
		return nil, b, protocolError("invalid multibulk length")
	case rest == nil:
		return args, b, nil
	}
	for range count {
		if len(rest) == 0 {
			return args[:0], b, nil
		}
		if rest[0] != '$' {
			return nil, b, protocolError(fmt.Sprintf("expected '$', got %q", rest[0]))
		}
		var size int
		switch size, rest, ok = cutLength(rest); {
		case !ok || size < 0:
			return nil, b, protocolError("invalid bulk length")
		case size > maxCommand:
			return nil, b, "invalid bulk length: " + errLongCommand
		case len(rest) < size+2:
			return args[:0], b, nil
		case rest[size] != '\r' || rest[size+1] != '\n':
			return nil, b, protocolError("invalid bulk length: the data is longer than announced")
		}
		args, rest = append(args, rest[:size:size]), rest[size+2:]
	}
	return args, rest, nil
}

// cutLength parses a line that consists of a type byte and a decimal number. If the line
// is incomplete, rest is nil. The number saturates at about ±2³¹.
func cutLength(b []byte) (n int, rest []byte, ok bool) {
	sign, digits := 1, 0
	for i := 1; i < len(b); i++ {
		switch c := b[i]; {
		case i == maxLengthLine:
			return 0, nil, false
		case '0' <= c && c <= '9':
			n, digits = min(n, math.MaxInt32/10-1)*10+int(c-'0'), digits+1
		case c == '-' && i == 1:
			sign = -1
		case c != '\r' || digits == 0:
			return 0, nil, false
		case i+1 < len(b):
			return sign * n, b[i+2:], b[i+1] == '\n'
		}
	}
	return 0, nil, true
}

const errQuotes = protocolError("unbalanced quotes in request")

// splitInline appends the words of an inline command to args. A word may end with a
// quoted part, which can contain spaces.
func splitInline(line []byte, args [][]byte) ([][]byte, error) {
	const spaces = " \t\r\v\f"
	isSpace := func(b byte) bool { return bytes.IndexByte([]byte(spaces), b) >= 0 }
	for {
		if line = bytes.TrimLeft(line, spaces); len(line) == 0 {
			return args, nil
		}
		end := 0
		for end < len(line) && !isSpace(line[end]) && line[end] != '"' && line[end] != '\'' {
			end++
		}
		word := line[:end:end]
		if line = line[end:]; len(line) > 0 && !isSpace(line[0]) {
			var closed bool
			if word, line, closed = appendQuoted(word, line); !closed || len(line) > 0 && !isSpace(line[0]) {
				return nil, errQuotes
			}
		}
		args = append(args, word)
	}
}

// appendQuoted appends the quoted string at the start of s to word, and returns the input
// after the closing quote. Between double quotes, a backslash starts an escape such as \n
// or \xff. Between single quotes, the only escape is \'.
func appendQuoted(word, s []byte) (_, rest []byte, closed bool) {
	quote := s[0]
	for i := 1; i < len(s); i++ {
		b := s[i]
		switch {
		case b == quote:
			return word, s[i+1:], true
		case b != '\\' || i+1 == len(s), quote == '\'' && s[i+1] != '\'':
		default:
			var n int
			b, n = unescape(s[i+1:])
			i += n
		}
		word = append(word, b)
	}
	return nil, nil, false
}

// unescape decodes the escape at the start of s, which follows a backslash, and returns
// its length.
func unescape(s []byte) (b byte, n int) {
	if s[0] == 'x' && len(s) >= 3 {
		if v, err := strconv.ParseUint(string(s[1:3]), 16, 8); err == nil {
			return byte(v), 3
		}
	}
	if i := bytes.IndexByte([]byte("nrtba"), s[0]); i >= 0 {
		return "\n\r\t\b\a"[i], 1
	}
	return s[0], 1
}
