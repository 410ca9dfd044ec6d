// Package jsonlimit bounds the work of decoding JSON from a client whose permissions are not
// known yet. A limit in bytes is not enough: the three bytes "{}," can cost a large struct
// and a call of its UnmarshalJSON method.
package jsonlimit

import "io"

// Objects returns a reader that fails with tooMany once r has supplied more than limit objects.
// A null counts too, because it can take the place of an object. A json.Decoder reads a whole
// value before it decodes any of it, so it rejects such input at the cost of a scan.
func Objects(r io.Reader, limit int, tooMany error) io.Reader {
	return &reader{from: r, left: limit, tooMany: tooMany}
}

type reader struct {
	from              io.Reader
	left              int // negative once the limit is exceeded
	tooMany           error
	inString, escaped bool
}

func (r *reader) Read(p []byte) (int, error) {
	n, err := r.from.Read(p)
	for _, c := range p[:n] {
		switch {
		case r.escaped:
			r.escaped = false
		case c == '"':
			r.inString = !r.inString
		case r.inString:
			r.escaped = c == '\\'
		case c == '{', c == 'n': // outside strings, only null has an n
			r.left--
		}
	}
	if r.left < 0 {
		return 0, r.tooMany
	}
	return n, err
}
