package listflag

import (
	"slices"
	"testing"

	"github.com/spf13/pflag"
)

func TestDefine(t *testing.T) {
	for _, c := range []struct {
		values, want []string // want is nil for an error
	}{
		{nil, []string{"default"}},
		{[]string{""}, []string{}},
		{[]string{`""`}, []string{""}},
		{[]string{"a, b,", "c"}, []string{"a", " b", "", "c"}},
		{[]string{"a\nb,c\r\n\nd\n"}, []string{"a", "b", "c", "d"}},
		{[]string{"\"a,\n\"\"b\"\nc"}, []string{"a,\n\"b", "c"}},
		{[]string{"  a,\n  b\n  "}, []string{"a", "b"}},
		{[]string{"\ufeff# the \"old\" hosts\r\na\r\n#b"}, []string{"a"}},
		{[]string{"  a\n  "}, []string{"a"}},
		{[]string{"# hosts\n  \"a,b\",\n  # old"}, []string{"a,b"}},
		{[]string{"#*#\n"}, []string{"#*#"}},
		{[]string{"a\nb\"c"}, nil},
		{[]string{" \n "}, nil},
		{[]string{"\n"}, nil},
	} {
		var got []string
		flags := pflag.NewFlagSet("", pflag.ContinueOnError)
		Define(flags, &got, "list", []string{"default"}, "")
		var err error
		for _, value := range c.values {
			err = flags.Set("list", value)
		}
		if (err != nil) != (c.want == nil) || err == nil && !slices.Equal(got, c.want) {
			t.Errorf("%q: got %q, %v; want %q", c.values, got, err, c.want)
		}
	}
}
