package rediscmd

import (
	"errors"
	"fmt"
)

// A Kind is the type of a Value.
type Kind uint8

// The kinds of values. Each comment names the field of Value that holds the data.
const (
	Null   Kind = iota
	Status      // Bytes
	Int         // Int
	Bulk        // Bytes
	Array       // Items
	Err         // Bytes, which starts with the error code, as in "ERR syntax error"
)

// A Value is the reply to a command, independent of the protocol version.
type Value struct {
	Kind  Kind
	Int   int64
	Bytes []byte // shared; must not be modified
	Items []Value
}

func status(s string) Value { return Value{Kind: Status, Bytes: []byte(s)} }
func integer(n int64) Value { return Value{Kind: Int, Int: n} }
func bulk(b []byte) Value   { return Value{Kind: Bulk, Bytes: b} }

func boolean(yes bool) Value {
	if yes {
		return integer(1)
	}
	return integer(0)
}

// An Error is a Redis error reply.
type Error struct {
	Code, Text string
	// Refusal means that Redis would not have failed. Few scripts are written for such an error, so
	// by default it stops the script and discards the script's writes.
	Refusal bool
}

func (e *Error) Error() string { return e.Text }

// Errorf returns an *Error with the code ERR.
func Errorf(format string, args ...any) error {
	return &Error{Code: "ERR", Text: fmt.Sprintf(format, args...)}
}

// ErrorValue returns the reply for an error. The code is ERR unless err is an *Error.
func ErrorValue(err error) Value {
	code := "ERR"
	if e, ok := errors.AsType[*Error](err); ok {
		code = e.Code
	}
	return Value{Kind: Err, Bytes: []byte(code + " " + err.Error())}
}

// Errors whose texts Redis clients match on.
var (
	ErrSyntax     = Errorf("syntax error")
	ErrNotInteger = Errorf("value is not an integer or out of range")
	ErrOverflow   = Errorf("increment or decrement would overflow")
)

// ArityError returns the error for a command with the wrong number of arguments.
func ArityError(name string) error { return Errorf("wrong number of arguments for '%s' command", name) }

// ExpireTimeError returns the error for a command whose expiry time is out of range.
func ExpireTimeError(name string) error { return Errorf("invalid expire time in '%s' command", name) }
