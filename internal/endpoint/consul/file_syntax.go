package consul

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"

	"github.com/hashicorp/hcl/hcl/ast"
	"github.com/hashicorp/hcl/hcl/parser"
	hclstrconv "github.com/hashicorp/hcl/hcl/strconv"
	"github.com/hashicorp/hcl/hcl/token"
)

// An element is a value in a JSON or HCL file. Unlike a decoded map, it keeps line numbers
// and repeated keys.
type element struct {
	key   string // if the element is a member of an object
	line  int
	value any // an object, a list, a string, a bool, a json.Number or nil
}

type (
	object []element
	list   []element
)

// A lineError is an error at a line of a file.
type lineError struct {
	line int
	err  error
}

func (e *lineError) Error() string { return fmt.Sprintf("line %d: %v", e.line, e.err) }

func (e element) errorf(format string, args ...any) error {
	return &lineError{e.line, fmt.Errorf(format, args...)}
}

// parseJSON parses a JSON document. An empty one is null.
func parseJSON(text []byte) (element, error) {
	valid := json.RawMessage("null")
	if err := decodeJSON(text, &valid); err != nil || string(valid) == "null" {
		return element{}, err
	}
	p := jsonParser{Decoder: json.NewDecoder(bytes.NewReader(text)), text: text, line: 1}
	p.UseNumber()
	return p.element(), nil
}

// A jsonParser splits a valid JSON document into elements.
type jsonParser struct {
	*json.Decoder
	text []byte
	// The end of the latest token, and its line.
	offset int64
	line   int
}

func (p *jsonParser) next() json.Token {
	t, _ := p.Token() // the document is valid
	p.line += bytes.Count(p.text[p.offset:p.InputOffset()], []byte("\n"))
	p.offset = p.InputOffset()
	return t
}

func (p *jsonParser) element() (e element) {
	e.value = p.next()
	e.line = p.line
	switch first := e.value.(type) {
	case json.Number:
		if f, err := first.Float64(); err == nil {
			e.value = numberOf(f)
		}
	case json.Delim:
		var children []element
		for p.More() {
			var key string
			if first == '{' {
				key, _ = p.next().(string)
			}
			child := p.element()
			child.key = key
			children = append(children, child)
		}
		p.next()
		if e.value = list(children); first == '{' {
			e.value = object(children)
		}
	}
	return e
}

// numberOf formats 80.0 and 8e1 as 80, because Consul accepts them as integers.
func numberOf(f float64) json.Number {
	if math.Abs(f) < 1e19 {
		return json.Number(strconv.FormatFloat(f, 'f', -1, 64))
	}
	return json.Number(strconv.FormatFloat(f, 'g', -1, 64))
}

// parseHCL parses version 1 of HCL. As in Consul, the blocks with one name form a list of
// objects, and the label of a block is the key of a nested object.
func parseHCL(text []byte) (element, error) {
	file, err := parser.ParseDontErrorOnDuplicateKeys(text)
	if at := new(parser.PosError); errors.As(err, &at) {
		return element{}, &lineError{at.Pos.Line, fmt.Errorf("%w; the file must be JSON or HCL, with strings in double quotes%s", at.Err, durationHint(text, at.Pos.Line))}
	} else if err != nil {
		return element{}, &lineError{1 + bytes.Count(bytes.TrimSpace(text), []byte("\n")), err}
	}
	return hclElement(&ast.ObjectType{Lbrace: token.Pos{Line: 1}, List: file.Node.(*ast.ObjectList)})
}

// bareDuration matches an assignment of a duration without quotes, and captures the duration.
var bareDuration = regexp.MustCompile(`^[^"#/]*=\s*((?:[\d.]+(?:ms|s|m|h))+)\b`)

// durationHint names the first duration without quotes up to a line, or returns "". The parser takes the unit for
// the next key, and so reports a later line.
func durationHint(text []byte, lastLine int) string {
	lines := bytes.Split(text, []byte("\n"))
	for i, line := range lines[:min(max(lastLine, 0), len(lines))] {
		if m := bareDuration.FindSubmatch(line); m != nil {
			return fmt.Sprintf("; on line %d, write %.40q", i+1, m[1])
		}
	}
	return ""
}

func hclElement(n ast.Node) (e element, err error) {
	e.line = n.Pos().Line
	switch n := n.(type) {
	case *ast.LiteralType:
		e.value, err = hclScalar(n.Token)
	case *ast.ListType:
		items := make(list, len(n.List))
		for i := 0; i < len(items) && err == nil; i++ {
			items[i], err = hclElement(n.List[i])
		}
		e.value = items
	case *ast.ObjectType:
		e.value, err = hclMembers(n.List.Items)
	}
	return e, err
}

func hclMembers(items []*ast.ObjectItem) (members object, err error) {
	blocks := make(map[string]int) // indexes in members
	for _, item := range items {
		m, err := hclElement(item.Val)
		if err != nil {
			return nil, err
		}
		for i, key := range slices.Backward(item.Keys) {
			name, err := hclScalar(key.Token)
			if err != nil {
				return nil, err
			}
			if m.key, m.line = fmt.Sprint(name), key.Pos().Line; i > 0 {
				m = element{value: object{m}}
			}
		}
		if _, isBlock := m.value.(object); !isBlock {
			members = append(members, m)
		} else if at, repeated := blocks[m.key]; repeated {
			members[at].value = append(members[at].value.(list), m)
		} else {
			blocks[m.key], members = len(members), append(members, element{m.key, m.line, list{m}})
		}
	}
	return members, nil
}

// hclScalar is like Token.Value, which panics on an invalid number or escape sequence.
func hclScalar(t token.Token) (value any, err error) {
	switch t.Type {
	case token.NUMBER:
		var n int64
		n, err = strconv.ParseInt(t.Text, 0, 64)
		value = json.Number(strconv.FormatInt(n, 10))
	case token.FLOAT:
		var f float64
		f, err = strconv.ParseFloat(t.Text, 64)
		value = numberOf(f)
	case token.STRING:
		value, err = hclstrconv.Unquote(t.Text)
	default:
		value = t.Value()
	}
	if err != nil {
		return nil, &lineError{t.Pos.Line, errors.New("invalid number or string")} // the text may be a secret
	}
	return value, nil
}
