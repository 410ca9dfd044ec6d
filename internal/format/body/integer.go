package body

import (
	"bytes"
	"encoding/json"
	"fmt"
)

// An Integer is an int64 that is decoded from a JSON number or string. Strings are
// accepted because many languages lose precision in numbers above 2^53.
type Integer int64

// UnmarshalJSON implements json.Unmarshaler.
func (n *Integer) UnmarshalJSON(b []byte) error { return readInteger(b, (*int64)(n)) }

// A Natural is like [Integer], but unsigned.
type Natural uint64

// UnmarshalJSON implements json.Unmarshaler.
func (n *Natural) UnmarshalJSON(b []byte) error { return readInteger(b, (*uint64)(n)) }

func readInteger[T int64 | uint64](b []byte, to *T) error {
	digits, quoted := bytes.CutPrefix(b, []byte{'"'})
	if quoted {
		digits = bytes.TrimSuffix(digits, []byte{'"'})
	}
	if quoted && string(digits) == "null" || json.Unmarshal(digits, to) != nil {
		return fmt.Errorf("%.32s is not an integer, or is out of range", b)
	}
	return nil
}
