package lua

import "math"

// The powers and logarithms of package math can be several units in the last place off, so
// that math.floor(math.log10(1e15)) would be 14. The C library of Redis almost always rounds
// correctly. The functions in this file do so too, by computing with twice the precision.

// A wide is the unevaluated sum of two floats (Dekker 1971, "A floating-point technique for
// extending the available precision"). hi is the sum, rounded.
type wide struct{ hi, lo float64 }

func sum(a, b float64) wide {
	hi := a + b
	part := hi - a
	return wide{hi, (a - (hi - part)) + (b - part)}
}

func (a wide) plus(b wide) wide {
	s := sum(a.hi, b.hi)
	return sum(s.hi, s.lo+a.lo+b.lo)
}

func (a wide) times(b wide) wide {
	hi := float64(a.hi * b.hi)
	return sum(hi, math.FMA(a.hi, b.hi, -hi)+a.hi*b.lo+a.lo*b.hi)
}

// These variables are never modified. Constant arithmetic is exact, so lo is the rounding error.
var (
	ln2    = wide{0x1.62e42fefa39efp-1, math.Ln2 - 0x1.62e42fefa39efp-1}
	log10E = wide{0x1.bcb7b1526e50ep-2, math.Log10E - 0x1.bcb7b1526e50ep-2}
)

// expMinusOne returns e^x - 1 for |x| < 1. It sums the series for x/256, and doubles the
// argument eight times.
func expMinusOne(x wide) wide {
	x = wide{x.hi / 256, x.lo / 256}
	h := x.hi
	e := x.plus(x.times(x).times(sum(0.5, h*(1.0/6+h*(1.0/24+h*(1.0/120+h*(1.0/720+h/5040)))))))
	for range 8 {
		e = e.times(e.plus(wide{hi: 2}))
	}
	return e
}

func wideExp(x wide) float64 {
	if !(math.Abs(x.hi) < 1000) {
		return math.Exp(x.hi)
	}
	k := math.Round(x.hi / math.Ln2)
	return math.Ldexp(expMinusOne(x.plus(ln2.times(wide{hi: -k}))).plus(wide{hi: 1}).hi, int(k))
}

// wideLog improves the logarithm of a positive, finite x by one step of Newton's method.
func wideLog(x float64) wide {
	m, k := math.Frexp(x)
	if m < math.Sqrt2/2 {
		m, k = 2*m, k-1
	}
	y := math.Log(m)
	residual := expMinusOne(wide{hi: -y}).times(wide{hi: m}).plus(wide{hi: m - 1})
	return ln2.times(wide{hi: float64(k)}).plus(sum(y, residual.hi))
}

func isPositiveFinite(x float64) bool { return x > 0 && x <= math.MaxFloat64 }

func exp(x float64) float64 { return wideExp(wide{hi: x}) }

func log(x float64) float64 {
	if !isPositiveFinite(x) {
		return math.Log(x)
	}
	return wideLog(x).hi
}

func log10(x float64) float64 {
	if !isPositiveFinite(x) {
		return math.Log(x)
	}
	return wideLog(x).times(log10E).hi
}

func pow(x, y float64) float64 {
	rough := math.Pow(x, y)
	// Package math is exact for the special cases, and for integers that a float can hold.
	integers := x == math.Trunc(x) && y == math.Trunc(y) && y > 0 && math.Abs(rough) <= 1<<53
	if integers || y == 0 || math.Abs(x) == 1 || !isPositiveFinite(math.Abs(rough)) {
		return rough
	}
	return math.Copysign(wideExp(wideLog(math.Abs(x)).times(wide{hi: y})), rough)
}
