package lua

// A builtin is a library function. It finds its arguments in s.args, pushes its results, and
// returns their number.
type builtin func(s *sandbox) int

// results pushes the results of a builtin, and returns their number.
func (s *sandbox) results(values ...value) int {
	s.push(values...)
	return len(values)
}

// arg returns an argument, counted from 1, or nil if it is absent.
func (s *sandbox) arg(i int) value {
	if i > len(s.args) {
		return nil
	}
	return s.args[i-1]
}

// argError raises an error about an argument. It names the function as its caller does.
func (s *sandbox) argError(i int, text string) {
	callee := origin{name: "?"}
	if at := s.callers[len(s.callers)-1].site; at != nil && at.callee.kind != "" {
		callee = at.callee
	}
	if callee.kind == "method" {
		if i--; i == 0 {
			s.libraryError("calling '%s' on bad self (%s)", callee.name, text)
		}
	}
	s.libraryError("bad argument #%d to '%s' (%s)", i, callee.name, text)
}

func (s *sandbox) argTypeError(i int, want string) {
	got := typeName(s.arg(i))
	if i > len(s.args) {
		got = "no value"
	}
	s.argError(i, want+" expected, got "+got)
}

func (s *sandbox) checkAny(i int) value {
	if i > len(s.args) {
		s.argError(i, "value expected")
	}
	return s.args[i-1]
}

func (s *sandbox) checkTable(i int) *table {
	t, ok := s.arg(i).(*table)
	if !ok {
		s.argTypeError(i, "table")
	}
	return t
}

func (s *sandbox) checkFunction(i int) *function {
	f, ok := s.arg(i).(*function)
	if !ok {
		s.argTypeError(i, "function")
	}
	return f
}

func (s *sandbox) checkString(i int) string {
	text, ok := toString(s.arg(i))
	if !ok {
		s.argTypeError(i, "string")
	}
	return text
}

func (s *sandbox) checkNumber(i int) float64 {
	n, ok := s.toNumber(s.arg(i))
	if !ok {
		s.argTypeError(i, "number")
	}
	return n
}

// checkInt returns an argument as a C int, which wraps around.
func (s *sandbox) checkInt(i int) int { return int(int32(toInteger(s.checkNumber(i)))) }

// checkPosition returns a position in a string, clamped so that sums of two cannot overflow.
func (s *sandbox) checkPosition(i int) int {
	const bound = 1<<30 - 1
	return int(max(min(toInteger(s.checkNumber(i)), bound), -bound))
}

// optional returns check(i), or otherwise if that argument is nil or absent.
func optional[T any](s *sandbox, i int, check func(int) T, otherwise T) T {
	if s.arg(i) == nil {
		return otherwise
	}
	return check(i)
}
