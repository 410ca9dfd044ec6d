//go:build linux && integration

package upgrade

import (
	"fmt"
	"iter"
	"net/http"
	"regexp"
	"slices"
	"strings"
)

// An outcome is the part of a call's result that programs rely on.
type outcome struct {
	Status int      `json:"status"`           // exit code or HTTP status
	Fields []string `json:"fields,omitempty"` // JSON fields, headers and metrics; see addFields
	Text   string   `json:"text,omitempty"`   // the output of a call that is marked "exact"

	output string // everything that the call printed, for messages
}

func (o outcome) succeeded() bool { return o.Status == 0 || o.Status == http.StatusOK }

// resultField stands for the exit code, status and text of an outcome.
const resultField = "result"

// differences yields each field of a recorded outcome that o lacks, with a description.
func (o outcome) differences(want outcome) iter.Seq2[string, string] {
	return func(yield func(field, difference string) bool) {
		if o.Status != want.Status || o.Text != want.Text {
			yield(resultField, fmt.Sprintf("got %d %q, want %d %q", o.Status, o.Text, want.Status, want.Text))
			return
		}
		for _, field := range want.Fields {
			if !slices.Contains(o.Fields, field) && !circumstantial.MatchString(field) && !yield(field, "missing "+field) {
				return
			}
		}
	}
}

// circumstantial matches the fields whose presence depends on the machine or on timing.
var circumstantial = regexp.MustCompile(`^(warnings|problems|findings)\[|rtt_ms|^links\[\]\.roles|^well=|^link=|^go_|^process_`)

var metricType = regexp.MustCompile(`(?m)^# TYPE (\w+) (\w+)$`)

// addFields adds the fields of a response or of a command's output: JSON fields, as in
// "members[].name:string", or the names and types of metrics.
func (o *outcome) addFields(text string) {
	all, _ := documents(text) // other output has no JSON fields
	for _, document := range all {
		if object, ok := document.(map[string]any); ok {
			o.addValue("", object)
		}
	}
	for _, m := range metricType.FindAllStringSubmatch(text, -1) {
		o.add(m[1] + ":" + m[2])
	}
}

// addValue adds the type of a JSON value. For a value on which programs branch, it adds the value
// itself, as in "error.code=not_found".
func (o *outcome) addValue(path string, value any) {
	switch value := value.(type) {
	case nil:
	case map[string]any:
		for name, v := range value {
			o.addValue(strings.TrimPrefix(path+"."+name, "."), v)
		}
	case []any:
		o.add(path + ":array")
		for _, v := range value {
			o.addValue(path+"[]", v)
		}
	default:
		if _, ok := value.(bool); ok && !strings.Contains(path, ".") || slices.Contains([]string{"error.code", "type", "mode", "reason"}, path) {
			o.add(fmt.Sprintf("%s=%v", path, value))
		} else {
			o.add(fmt.Sprintf("%s:%T", path, value))
		}
	}
}

func (o *outcome) add(field string) {
	if i, found := slices.BinarySearch(o.Fields, field); !found {
		o.Fields = slices.Insert(o.Fields, i, field)
	}
}
