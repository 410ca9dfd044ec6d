package body

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/client"
)

// Errors for hand-written transactions and updates state the problem, the line and the
// operation, and mention no Go types.
func TestErrorsIncludeLocation(t *testing.T) {
	for _, c := range []struct{ text, want string }{
		{"{\"then\":[{\"put\":{\"key\":\"a\"}}]}", "line 1, then operation 1: bad request: the put has no value"},
		{"{\"then\":[\n{\"put\":{\"key\":\"a\",\"value\":\"1\"}},\n{\"put\":{\"key\":\"a\",\"value\":5}}]}",
			"line 3, then operation 2, put.value is a JSON number but must be a string"},
		{"{\n\"else\":[{\"txn\":{\n\"then\":[\n{\"get\":{\"key\":\"a\"}},\n{\"put\":{\"key\":\"b\"}}]}}]}", "line 5, else operation 1: then operation 2: bad request: the put has no value"},
		{"{\"compare\":[\n{\"key\":\"a\",\"target\":\"size\"}]}", "line 2, compare 1: bad request: target must be"},
		{"\n\n\n{\"then\":[{\"put\":{\"key\":\"a\",\n\"value\":1}}]}", "line 5, then operation 1, put.value is a JSON number"},
		{`{"then":[{"put":{"key":"a","value_b64":"!"}}]}`, "line 1, then operation 1, put.value_b64: illegal base64"},
		{"{\"then\":{}}", "line 1, then is a JSON object but must be a list"},
		{"{\"then\":[\n{\"pot\":{}}]}", `line 2, unknown field "pot"`},
		{"{\"then\":[\n\n}", "line 3, invalid JSON: invalid character '}'"},
		{"{\"then\":[", "unexpected end of JSON input"},
		{"", "unexpected end of JSON input"},
		{"{} {}", "more than one value"},
	} {
		_, err := ParseTxn([]byte(c.text))
		if !errors.Is(err, client.ErrBadRequest) || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "Go ") {
			t.Errorf("%s:\ngot  %v\nwant %s", c.text, err, c.want)
		}
	}
	for _, c := range []struct{ text, want string }{
		{"{\"changes\":[\n{\"verb\":\"counter-add\",\"key\":\"a\",\"n\":\"1\"}]}", "line 2, change 1, n is a JSON string but must be an integer"},
		{"{\"changes\":[\n{\"verb\":\"counter-add\",\"key\":\"a\",\"n\":1},\n{\"verb\":\"plus\",\"key\":\"a\"}]}", `line 3, change 2: bad request: unknown verb "plus"`},
	} {
		if _, err := ParseUpdate([]byte(c.text)); !errors.Is(err, client.ErrBadRequest) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s:\ngot  %v\nwant %s", c.text, err, c.want)
		}
	}
}

// encoding/json does not tell which field an error of an UnmarshalJSON method is about.
func TestErrorsInNestedValuesNameTheirPlace(t *testing.T) {
	for _, c := range []struct {
		text string
		into any
		want string
	}{
		{`{"add":1}`, new(Set), "an element is a JSON number but must be a string"},
		{`{"add":["a",1]}`, new(Set), "an element is a JSON number but must be a string"},
		{`{"add_b64":["!"]}`, new(Set), "an element: illegal base64 data at input byte 0"},
		{`{"checks":["x"]}`, new(client.Service), "a check is a JSON string but must be an object"},
		{`{"checks":[{"tcp":1}]}`, new(client.Service), "tcp is a JSON number but must be a string"},
	} {
		if err := Explain(nil, json.Unmarshal([]byte(c.text), c.into)); err == nil || err.Error() != c.want {
			t.Errorf("%s: got %v, want %s", c.text, err, c.want)
		}
	}
}
