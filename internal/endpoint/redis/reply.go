package redis

import (
	"strconv"
	"strings"

	"github.com/tidwall/redcon"

	"github.com/meshkv/meshkv/internal/endpoint/redis/rediscmd"
)

// A reply buffers the responses to a connection's commands. It uses RESP3 types if the
// client sent HELLO 3.
type reply struct {
	b      []byte
	v3     bool
	failed bool   // the current command has failed
	code   string // Redis code of the last error
}

func (r *reply) ok()              { r.b = redcon.AppendOK(r.b) }
func (r *reply) status(s string)  { r.b = redcon.AppendString(r.b, s) }
func (r *reply) integer(n int64)  { r.b = redcon.AppendInt(r.b, n) }
func (r *reply) bulk(b []byte)    { r.b = redcon.AppendBulk(r.b, b) }
func (r *reply) text(s string)    { r.b = redcon.AppendBulkString(r.b, s) }
func (r *reply) array(n int)      { r.b = redcon.AppendArray(r.b, n) }
func (r *reply) boolean(yes bool) { r.integer(int64(b2i(yes))) }
func (r *reply) header(c byte, n int) {
	r.b = append(strconv.AppendInt(append(r.b, c), int64(n), 10), '\r', '\n')
}

func b2i(yes bool) int {
	if yes {
		return 1
	}
	return 0
}

// fail appends an error reply. Clients recognize some errors by their code, such as
// WRONGTYPE.
func (r *reply) fail(code, text string) {
	r.failed, r.code = true, code
	r.b = redcon.AppendError(r.b, code+" "+text)
}

func (r *reply) null() {
	if r.v3 {
		r.b = append(r.b, '_', '\r', '\n')
		return
	}
	r.b = redcon.AppendNull(r.b)
}

// nullArray appends the reply of an aborted EXEC.
func (r *reply) nullArray() {
	if r.v3 {
		r.null()
		return
	}
	r.array(-1)
}

func (r *reply) value(v rediscmd.Value) {
	switch v.Kind {
	case rediscmd.Null:
		r.null()
	case rediscmd.Status:
		r.status(string(v.Bytes))
	case rediscmd.Int:
		r.integer(v.Int)
	case rediscmd.Bulk:
		r.bulk(v.Bytes)
	case rediscmd.Array:
		r.array(len(v.Items))
		for _, item := range v.Items {
			r.value(item)
		}
	case rediscmd.Err:
		r.failed = true
		r.code, _, _ = strings.Cut(string(v.Bytes), " ")
		r.b = redcon.AppendError(r.b, string(v.Bytes))
	}
}

// dictionary starts a map of n pairs.
func (r *reply) dictionary(n int) {
	if r.v3 {
		r.header('%', n)
		return
	}
	r.array(2 * n)
}

// set starts a set of n elements.
func (r *reply) set(n int) {
	if r.v3 {
		r.header('~', n)
		return
	}
	r.array(n)
}

// push starts an out-of-band message of n parts.
func (r *reply) push(n int) {
	if r.v3 {
		r.header('>', n)
		return
	}
	r.array(n)
}

func (r *reply) texts(all []string) {
	r.array(len(all))
	for _, s := range all {
		r.text(s)
	}
}
