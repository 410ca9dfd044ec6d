package lua

import (
	"sort"

	glua "github.com/yuin/gopher-lua"
)

func (s *sandbox) tableLibrary() library {
	return library{
		"getn":   func(L *glua.LState) int { return results(L, glua.LNumber(L.CheckTable(1).Len())) },
		"maxn":   s.tableMaxN,
		"insert": s.tableInsert,
		"remove": s.tableRemove,
		"concat": s.tableConcat,
		"sort":   s.tableSort,
	}
}

func (s *sandbox) tableMaxN(L *glua.LState) int {
	var highest glua.LNumber
	L.CheckTable(1).ForEach(func(key, _ glua.LValue) {
		s.work(L, 1)
		if n, ok := key.(glua.LNumber); ok {
			highest = max(highest, n)
		}
	})
	return results(L, highest)
}

func (s *sandbox) tableInsert(L *glua.LState) int {
	t := L.CheckTable(1)
	end := t.Len() + 1
	position := end
	switch L.GetTop() {
	case 2:
	case 3:
		position = checkInt(L, 2)
	default:
		L.RaiseError("wrong number of arguments to 'insert'")
	}
	for i := end; i > position; i-- {
		s.work(L, 1)
		s.rawSet(L, t, glua.LNumber(i), t.RawGet(glua.LNumber(i-1)))
	}
	s.rawSet(L, t, glua.LNumber(position), L.Get(-1))
	return 0
}

func (s *sandbox) tableRemove(L *glua.LState) int {
	t := L.CheckTable(1)
	s.checkWritable(L, t)
	length := t.Len()
	position := optInt(L, 2, length)
	if position < 1 || position > length {
		return 0
	}
	s.scan(L, (length-position)*slotCost)
	return results(L, t.Remove(position))
}

func (s *sandbox) tableConcat(L *glua.LState) int {
	t, separator := L.CheckTable(1), ""
	if L.Get(2) != glua.LNil {
		separator = checkString(L, 2)
	}
	out := buffer{meter: s.meter, L: L}
	for i, last := optInt(L, 3, 1), optInt(L, 4, t.Len()); i <= last; i++ {
		s.work(L, 1)
		element := t.RawGet(glua.LNumber(i))
		text, ok := toString(element)
		if !ok {
			L.RaiseError("invalid value (%s) at index %d in table for 'concat'", element.Type(), i)
		}
		if out.write(text); i < last {
			out.write(separator)
		}
	}
	return results(L, out.value())
}

// tableSort sorts a copy of the elements, because the comparison may modify the table.
func (s *sandbox) tableSort(L *glua.LState) int {
	t, less := L.CheckTable(1), L.OptFunction(2, nil)
	s.allocEach(L, t.Len(), slotCost)
	elements := make([]glua.LValue, t.Len())
	for i := range elements {
		elements[i] = t.RawGetInt(i + 1)
	}
	sort.Slice(elements, func(i, j int) bool {
		s.work(L, 1)
		if less == nil {
			return L.LessThan(elements[i], elements[j])
		}
		return glua.LVAsBool(call(L, less, elements[i], elements[j]))
	})
	for i, element := range elements {
		s.rawSet(L, t, glua.LNumber(i+1), element)
	}
	return 0
}
