package lua

import (
	"fmt"
	"math"
	"math/bits"
	"math/rand/v2"

	glua "github.com/yuin/gopher-lua"
)

func (s *sandbox) mathTable() *glua.LTable {
	functions := library{
		"random": s.mathRandom,
		"randomseed": func(L *glua.LState) int {
			s.random = rand.New(rand.NewPCG(uint64(toInteger(checkNumber(L, 1))), 0))
			return 0
		},
		"modf": func(L *glua.LState) int {
			whole, fraction := math.Modf(checkNumber(L, 1))
			return results(L, glua.LNumber(whole), glua.LNumber(fraction))
		},
		"frexp": func(L *glua.LState) int {
			fraction, exponent := math.Frexp(checkNumber(L, 1))
			return results(L, glua.LNumber(fraction), glua.LNumber(exponent))
		},
		"ldexp": func(L *glua.LState) int {
			return results(L, glua.LNumber(math.Ldexp(checkNumber(L, 1), checkInt(L, 2))))
		},
		"max": fold(checkNumber, math.Max),
		"min": fold(checkNumber, math.Min),
	}
	for name, f := range map[string]func(float64) float64{
		"abs": math.Abs, "ceil": math.Ceil, "floor": math.Floor, "sqrt": math.Sqrt, "exp": math.Exp, "log": math.Log, "log10": math.Log10,
		"sin": math.Sin, "cos": math.Cos, "tan": math.Tan, "asin": math.Asin, "acos": math.Acos, "atan": math.Atan,
		"sinh": math.Sinh, "cosh": math.Cosh, "tanh": math.Tanh,
		"deg": func(x float64) float64 { return x / (math.Pi / 180) },
		"rad": func(x float64) float64 { return x * (math.Pi / 180) },
	} {
		functions[name] = func(L *glua.LState) int { return results(L, glua.LNumber(f(checkNumber(L, 1)))) }
	}
	for name, f := range map[string]func(x, y float64) float64{"fmod": math.Mod, "mod": math.Mod, "pow": math.Pow, "atan2": math.Atan2} {
		functions[name] = func(L *glua.LState) int { return results(L, glua.LNumber(f(checkNumber(L, 1), checkNumber(L, 2)))) }
	}
	t := s.newLibrary(functions)
	t.RawSetString("pi", glua.LNumber(math.Pi))
	t.RawSetString("huge", glua.LNumber(math.Inf(1)))
	return t
}

// fold returns a function that combines one or more arguments.
func fold[T float64 | int32](argument func(*glua.LState, int) T, combine func(T, T) T) glua.LGFunction {
	return func(L *glua.LState) int {
		result := argument(L, 1)
		for i := 2; i <= L.GetTop(); i++ {
			result = combine(result, argument(L, i))
		}
		return results(L, glua.LNumber(result))
	}
}

func (s *sandbox) mathRandom(L *glua.LState) int {
	if s.random == nil {
		s.random = rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64()))
	}
	r, low := s.random.Float64(), 1.0
	switch L.GetTop() {
	case 0:
		return results(L, glua.LNumber(r))
	case 1:
	case 2:
		low = math.Trunc(checkNumber(L, 1))
	default:
		L.RaiseError("wrong number of arguments")
	}
	high := math.Trunc(checkNumber(L, L.GetTop()))
	if high < low {
		L.ArgError(L.GetTop(), "interval is empty")
	}
	return results(L, glua.LNumber(low+math.Floor(r*(high-low+1))))
}

// stringArithmetic returns the metamethods that convert strings in arithmetic. Without
// them, gopher-lua would convert by Go's rules, under which "010" is 8.
func stringArithmetic() library {
	functions := library{"__unm": func(L *glua.LState) int { return results(L, glua.LNumber(-checkNumber(L, 1))) }}
	for event, f := range map[string]func(a, b float64) float64{
		"__add": func(a, b float64) float64 { return a + b },
		"__sub": func(a, b float64) float64 { return a - b },
		"__mul": func(a, b float64) float64 { return a * b },
		"__div": func(a, b float64) float64 { return a / b },
		"__mod": func(a, b float64) float64 { return a - math.Floor(a/b)*b },
		"__pow": math.Pow,
	} {
		functions[event] = func(L *glua.LState) int {
			a, leftOK := toNumber(L.Get(1))
			b, rightOK := toNumber(L.Get(2))
			if leftOK && rightOK {
				return results(L, glua.LNumber(f(a, b)))
			}
			return results(L, binaryMetamethod(L, event, "perform arithmetic on", L.Get(1), L.Get(2), leftOK))
		}
	}
	return functions
}

// checkBits returns an argument modulo 2^32.
func checkBits(L *glua.LState, arg int) int32 {
	return int32(toInteger(math.Mod(math.RoundToEven(checkNumber(L, arg)), 1<<32)))
}

// bitLibrary returns the functions of LuaBitOp, which work on signed 32-bit integers.
func bitLibrary() library {
	unary := func(f func(uint32) uint32) glua.LGFunction {
		return func(L *glua.LState) int { return results(L, glua.LNumber(int32(f(uint32(checkBits(L, 1)))))) }
	}
	shift := func(f func(uint32, int) uint32) glua.LGFunction {
		return func(L *glua.LState) int {
			return results(L, glua.LNumber(int32(f(uint32(checkBits(L, 1)), int(checkBits(L, 2)&31)))))
		}
	}
	return library{
		"tobit":   unary(func(x uint32) uint32 { return x }),
		"bnot":    unary(func(x uint32) uint32 { return ^x }),
		"bswap":   unary(bits.ReverseBytes32),
		"band":    fold(checkBits, func(a, b int32) int32 { return a & b }),
		"bor":     fold(checkBits, func(a, b int32) int32 { return a | b }),
		"bxor":    fold(checkBits, func(a, b int32) int32 { return a ^ b }),
		"lshift":  shift(func(x uint32, n int) uint32 { return x << n }),
		"rshift":  shift(func(x uint32, n int) uint32 { return x >> n }),
		"arshift": shift(func(x uint32, n int) uint32 { return uint32(int32(x) >> n) }),
		"rol":     shift(bits.RotateLeft32),
		"ror":     shift(func(x uint32, n int) uint32 { return bits.RotateLeft32(x, -n) }),
		"tohex": func(L *glua.LState) int {
			format, digits := "%08x", optInt(L, 2, 8)
			if digits < 0 {
				format, digits = "%08X", -digits
			}
			return results(L, glua.LString(fmt.Sprintf(format, uint32(checkBits(L, 1)))[8-min(digits, 8):]))
		},
	}
}
