package lua

import (
	"fmt"
	"math"
	"math/bits"
)

func mathLibrary() library {
	functions := library{
		"random": mathRandom,
		"randomseed": func(s *sandbox) int {
			s.random = uint64(uint32(s.checkInt(1)))<<16 | 0x330e
			return 0
		},
		"modf": func(s *sandbox) int {
			n := s.checkNumber(1)
			if math.IsInf(n, 0) {
				return s.results(n, math.Copysign(0, n))
			}
			return s.results(math.Trunc(n), math.Copysign(n-math.Trunc(n), n))
		},
		"frexp": func(s *sandbox) int {
			fraction, exponent := math.Frexp(s.checkNumber(1))
			return s.results(fraction, float64(exponent))
		},
		"ldexp": func(s *sandbox) int {
			exponent := s.checkInt(2)
			return s.results(math.Ldexp(s.checkNumber(1), exponent))
		},
		"max": extreme(func(a, b float64) bool { return a > b }),
		"min": extreme(func(a, b float64) bool { return a < b }),
	}
	for name, f := range map[string]func(float64) float64{
		"abs": math.Abs, "ceil": math.Ceil, "floor": math.Floor, "sqrt": math.Sqrt, "exp": exp, "log": log, "log10": log10,
		"sin": math.Sin, "cos": math.Cos, "tan": math.Tan, "asin": math.Asin, "acos": math.Acos, "atan": math.Atan,
		"sinh": math.Sinh, "cosh": math.Cosh, "tanh": math.Tanh,
		"deg": func(x float64) float64 { return x / (math.Pi / 180) },
		"rad": func(x float64) float64 { return x * (math.Pi / 180) },
	} {
		functions[name] = func(s *sandbox) int { return s.results(f(s.checkNumber(1))) }
	}
	for name, f := range map[string]func(x, y float64) float64{"fmod": math.Mod, "mod": math.Mod, "pow": pow, "atan2": math.Atan2} {
		functions[name] = func(s *sandbox) int {
			y, x := s.checkNumber(2), s.checkNumber(1)
			return s.results(f(x, y))
		}
	}
	return functions
}

// extreme returns a function that selects one of its arguments. Unlike math.Max, it ignores
// a NaN that is not the first argument.
func extreme(better func(a, b float64) bool) builtin {
	return func(s *sandbox) int {
		best := s.checkNumber(1)
		for i := 2; i <= len(s.args); i++ {
			if n := s.checkNumber(i); better(n, best) {
				best = n
			}
		}
		return s.results(best)
	}
}

// mathRandom uses POSIX's lrand48, so that a seed gives the same numbers as in Redis.
func mathRandom(s *sandbox) int {
	s.random = (s.random*0x5deece66d + 0xb) % (1 << 48)
	r, low := float64(s.random>>17%math.MaxInt32)/math.MaxInt32, 1.0
	switch len(s.args) {
	case 0:
		return s.results(r)
	case 1:
	case 2:
		low = math.Trunc(s.checkNumber(1))
	default:
		s.libraryError("wrong number of arguments")
	}
	high := math.Trunc(s.checkNumber(len(s.args)))
	if !(low <= high) {
		s.argError(len(s.args), "interval is empty")
	}
	return s.results(low + math.Floor(r*(high-low+1)))
}

// checkBits returns an argument modulo 2^32. The addition rounds it into the low bits of the
// mantissa.
func (s *sandbox) checkBits(i int) uint32 { return uint32(math.Float64bits(s.checkNumber(i) + 3<<51)) }

// bitLibrary returns the functions of LuaBitOp, which work on signed 32-bit integers.
func bitLibrary() library {
	unary := func(f func(uint32) uint32) builtin {
		return func(s *sandbox) int { return s.results(float64(int32(f(s.checkBits(1))))) }
	}
	shift := func(f func(uint32, int) uint32) builtin {
		return func(s *sandbox) int { return s.results(float64(int32(f(s.checkBits(1), int(s.checkBits(2)&31))))) }
	}
	fold := func(f func(a, b uint32) uint32) builtin {
		return func(s *sandbox) int {
			result := s.checkBits(1)
			for i := len(s.args); i > 1; i-- {
				result = f(result, s.checkBits(i))
			}
			return s.results(float64(int32(result)))
		}
	}
	return library{
		"tobit":   unary(func(x uint32) uint32 { return x }),
		"bnot":    unary(func(x uint32) uint32 { return ^x }),
		"bswap":   unary(bits.ReverseBytes32),
		"band":    fold(func(a, b uint32) uint32 { return a & b }),
		"bor":     fold(func(a, b uint32) uint32 { return a | b }),
		"bxor":    fold(func(a, b uint32) uint32 { return a ^ b }),
		"lshift":  shift(func(x uint32, n int) uint32 { return x << n }),
		"rshift":  shift(func(x uint32, n int) uint32 { return x >> n }),
		"arshift": shift(func(x uint32, n int) uint32 { return uint32(int32(x) >> n) }),
		"rol":     shift(bits.RotateLeft32),
		"ror":     shift(func(x uint32, n int) uint32 { return bits.RotateLeft32(x, -n) }),
		"tohex": func(s *sandbox) int {
			format, n, digits := "%08x", s.checkBits(1), int64(8)
			if len(s.args) > 1 {
				digits = int64(int32(s.checkBits(2)))
			}
			if digits < 0 {
				format, digits = "%08X", -digits
			}
			return s.results(s.newString(fmt.Sprintf(format, n)[8-min(digits, 8):]))
		},
	}
}
