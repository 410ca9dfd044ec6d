package client

import (
	"encoding/json"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"
)

// fill sets v and everything in it to nonzero values, so that JSON omits no field.
func fill(v reflect.Value) {
	if at, ok := v.Addr().Interface().(*time.Time); ok {
		*at = time.Unix(1, 0)
		return
	}
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			if v.Field(i).CanSet() {
				fill(v.Field(i))
			}
		}
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem())
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0))
	case reflect.String:
		v.SetString("text")
	case reflect.Bool:
		v.SetBool(true)
	default:
		if v.CanInt() {
			v.SetInt(1)
		} else if v.CanUint() {
			v.SetUint(1)
		} else if v.CanFloat() {
			v.SetFloat(1)
		}
	}
}

// TestStatusIsDocumented looks for every field of the status in docs/reference/metrics.md.
func TestStatusIsDocumented(t *testing.T) {
	page, err := os.ReadFile("../docs/reference/metrics.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "\n## Status\n")
	var status Status
	fill(reflect.ValueOf(&status).Elem())
	text, err := json.Marshal(status)
	if err != nil {
		t.Fatal(err)
	}
	var fields any
	if err := json.Unmarshal(text, &fields); err != nil {
		t.Fatal(err)
	}
	seen := 0
	var look func(v any)
	look = func(v any) {
		switch v := v.(type) {
		case map[string]any:
			for name, content := range v {
				seen++
				if !strings.Contains(section, "`"+name+"`") {
					t.Errorf("the status of docs/reference/metrics.md does not name %s", name)
				}
				look(content)
			}
		case []any:
			for _, content := range v {
				look(content)
			}
		}
	}
	look(fields)
	if seen < 80 {
		t.Errorf("got %d fields, want at least 80", seen)
	}
}
