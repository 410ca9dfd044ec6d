package program

import (
	"bytes"
	"math/big"
	"strconv"
	"strings"
)

// addInteger adds n to the integer in value, or to 0 if the key does not exist. Like Redis,
// it accepts only the canonical form: no plus sign, leading zeros or spaces.
func addInteger(value []byte, exists bool, n int64) (int64, Status) {
	if !exists {
		return n, OK
	}
	var canonical [20]byte
	if len(value) > len(canonical) {
		return 0, NotInteger
	}
	old, err := strconv.ParseInt(string(value), 10, 64)
	if err != nil || !bytes.Equal(strconv.AppendInt(canonical[:0], old, 10), value) {
		return 0, NotInteger
	}
	if sum := old + n; sum > old == (n > 0) {
		return sum, OK
	}
	return 0, Overflow
}

// Redis computes with x87 extended precision, and prints 17 decimal places. That is why
// 0.1 plus 0.2 is 0.3 there. Package big gives the same results on every platform.
const (
	floatMantissa    = 64      // bits
	maxFloatExponent = 16384   // binary
	floatDecimals    = 17      // decimal places
	maxFloatText     = 5 << 10 // bytes; enough for the largest number
	// floatCost is what one OpAddFloat counts toward MaxCopied, which thereby also bounds
	// the CPU time of such steps.
	floatCost = maxFloatText
)

// addFloat adds the number in increment to the number in value, or to 0 if the key does
// not exist.
func addFloat(value []byte, exists bool, increment []byte) ([]byte, Status) {
	if !exists {
		value = []byte("0")
	}
	a, b := parseFloat(value), parseFloat(increment)
	switch {
	case a == nil || b == nil:
		return nil, NotFloat
	case a.IsInf() || b.IsInf():
		return nil, Overflow
	}
	switch exponent := a.Add(a, b).MantExp(nil); {
	case exponent > maxFloatExponent:
		return nil, Overflow
	case exponent < -floatMantissa: // prints as 0, but would take long to print
		return []byte("0"), OK
	}
	text := strings.TrimSuffix(strings.TrimRight(a.Text('f', floatDecimals), "0"), ".")
	if text == "-0" {
		text = "0"
	}
	return []byte(text), OK
}

// parseFloat returns the decimal number in text, or nil if it is invalid or out of range.
func parseFloat(text []byte) *big.Float {
	if len(text) > maxFloatText || bytes.ContainsAny(text, "pP") { // package big also accepts binary exponents
		return nil
	}
	if i := bytes.IndexAny(text, "eE"); i >= 0 { // a huge exponent would overflow to infinity or to 0
		if _, err := strconv.ParseInt(string(text[i+1:]), 10, 16); err != nil {
			return nil
		}
	}
	f, _, err := big.ParseFloat(string(text), 10, floatMantissa, big.ToNearestEven)
	if err != nil || f.MantExp(nil) > maxFloatExponent || f.MantExp(nil) < -maxFloatExponent {
		return nil
	}
	return f
}
