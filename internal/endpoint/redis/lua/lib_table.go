package lua

func tableLibrary() library {
	return library{
		"getn":     func(s *sandbox) int { return s.results(float64(s.checkTable(1).length())) },
		"maxn":     tableMaxN,
		"insert":   tableInsert,
		"remove":   tableRemove,
		"concat":   tableConcat,
		"sort":     tableSort,
		"foreach":  tableForEach,
		"foreachi": tableForEachIndex,
	}
}

func tableMaxN(s *sandbox) int {
	t, highest := s.checkTable(1), 0.0
	for key, _ := s.next(t, nil); key != nil; key, _ = s.next(t, key) {
		if n, ok := key.(float64); ok {
			highest = max(highest, n)
		}
	}
	return s.results(highest)
}

func tableForEach(s *sandbox) int {
	t, f := s.checkTable(1), s.checkFunction(2)
	for key, v := s.next(t, nil); key != nil; key, v = s.next(t, key) {
		if result := s.call(f, key, v); result != nil {
			return s.results(result)
		}
	}
	return 0
}

func tableForEachIndex(s *sandbox) int {
	t, f := s.checkTable(1), s.checkFunction(2)
	for i := range t.length() {
		if result := s.call(f, float64(i+1), t.at(i+1)); result != nil {
			return s.results(result)
		}
	}
	return 0
}

// setAt is set for an integer key.
func (s *sandbox) setAt(t *table, i int, v value) {
	if i >= 1 && i <= len(t.array) && !t.readOnly {
		t.array[i-1] = v
		return
	}
	s.set(t, float64(i), v)
}

func tableInsert(s *sandbox) int {
	t := s.checkTable(1)
	end := t.length() + 1
	position := end
	switch len(s.args) {
	case 2:
	case 3:
		position = s.checkInt(2)
	default:
		s.libraryError("wrong number of arguments to 'insert'")
	}
	for i := end; i > position; i-- {
		s.work(1)
		s.setAt(t, i, t.at(i-1))
	}
	s.setAt(t, position, s.arg(len(s.args)))
	return 0
}

func tableRemove(s *sandbox) int {
	t := s.checkTable(1)
	length := t.length()
	position := optional(s, 2, s.checkInt, length)
	if position < 1 || position > length {
		return 0
	}
	removed := t.at(position)
	if length <= len(t.array) {
		s.scan((length - position) * slotCost)
		position += copy(t.array[position-1:], t.array[position:length])
	}
	for ; position < length; position++ {
		s.work(1)
		s.setAt(t, position, t.at(position+1))
	}
	s.setAt(t, length, nil)
	return s.results(removed)
}

func tableConcat(s *sandbox) int {
	separator, t := optional(s, 2, s.checkString, ""), s.checkTable(1)
	out := buffer{meter: s.meter}
	for i, last := optional(s, 3, s.checkInt, 1), optional(s, 4, s.checkInt, t.length()); i <= last; i++ {
		s.work(1)
		text, ok := toString(t.at(i))
		if !ok {
			s.libraryError("invalid value (%s) at index %d in table for 'concat'", typeName(t.at(i)), i)
		}
		if out.write(text); i < last {
			out.write(separator)
		}
	}
	return s.results(out.value())
}

func tableSort(s *sandbox) int {
	q := sorter{s, s.checkTable(1), optional(s, 2, s.checkFunction, nil)}
	q.sort(1, q.t.length())
	return 0
}

// A sorter is a quicksort whose pivot is the median of three (Sedgewick 1978, "Implementing
// Quicksort programs"). The order of equal elements depends on the algorithm, so package
// slices would give other results than Redis.
type sorter struct {
	s       *sandbox
	t       *table
	compare *function // nil for the operator <
}

func (q sorter) less(a, b value) bool {
	if q.compare != nil {
		return isTrue(q.s.call(q.compare, a, b))
	}
	q.s.work(1)
	return q.s.less(a, b, false)
}

func (q sorter) swap(i, j int) {
	a, b := q.t.at(i), q.t.at(j)
	q.s.setAt(q.t, i, b)
	q.s.setAt(q.t, j, a)
}

// order swaps two elements if the second is less than the first, and reports whether it did.
func (q sorter) order(i, j int) bool {
	swapped := q.less(q.t.at(j), q.t.at(i))
	if swapped {
		q.swap(i, j)
	}
	return swapped
}

func (q sorter) sort(low, high int) {
	for low < high {
		if q.order(low, high); high-low == 1 {
			return
		}
		middle := low + (high-low)/2
		if !q.order(low, middle) {
			q.order(middle, high)
		}
		if high-low == 2 {
			return
		}
		if at := q.partition(low, middle, high); at-low < high-at { // recurse into the smaller part
			q.sort(low, at-1)
			low = at + 1
		} else {
			q.sort(at+1, high)
			high = at - 1
		}
	}
}

// partition splits the elements around the one at middle, and returns its new index.
func (q sorter) partition(low, middle, high int) int {
	const invalid = "invalid order function for sorting"
	pivot := q.t.at(middle)
	q.swap(middle, high-1)
	for i, j := low, high-1; ; q.swap(i, j) {
		for i++; q.less(q.t.at(i), pivot); i++ {
			if i > high {
				q.s.libraryError(invalid)
			}
		}
		for j--; q.less(pivot, q.t.at(j)); j-- {
			if j < low {
				q.s.libraryError(invalid)
			}
		}
		if j < i {
			q.swap(high-1, i)
			return i
		}
	}
}
