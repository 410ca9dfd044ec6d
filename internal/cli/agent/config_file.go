package agent

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/BurntSushi/toml"
	"github.com/spf13/pflag"

	"github.com/meshkv/meshkv/internal/base/oldmessage"
	"github.com/meshkv/meshkv/internal/base/spelling"
	"github.com/meshkv/meshkv/internal/base/textfile"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/endpoint/consul"
	"github.com/meshkv/meshkv/internal/format/display"
)

// ApplyConfigFile sets each flag that is not set yet from the TOML file at path. It
// returns all errors in the file.
func ApplyConfigFile(path string, flags *pflag.FlagSet) (errs []error) {
	text, err := textfile.ReadFile(path)
	if err != nil {
		if perr, ok := errors.AsType[*fs.PathError](err); ok {
			err = perr.Err
		}
		return []error{usererr.Usagef("config file %s: %w", path, err)}
	}
	values := map[string]any{}
	if _, err := toml.Decode(string(text), &values); err != nil {
		cause := errors.New(display.OneLine(oldmessage.Detail(err, "toml")))
		if before, _, ok := oldmessage.DuplicateTOMLKey.Cut(cause); ok {
			return []error{usererr.Usagef("config file %s: %sis set twice; delete one of the two lines", path, before)}
		}
		if before, start, ok := oldmessage.InvalidTOMLFloat.Cut(cause); ok { // usually an IP address
			cause = fmt.Errorf("%sthis value needs quotation marks: %q", before, bareValue(string(text), err, strings.Trim(start, `"`)))
		}
		return []error{usererr.Usagef(`config file %s: %s; the file is TOML, with lines such as name = "host-1" and join = ["10.0.0.1"]`, path, cause)}
	}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		f := flags.Lookup(key)
		if f == nil || !IsSetting(key) {
			errs = append(errs, usererr.Usagef("config file %s: unknown key %q; %s", path, key, keyHint(key, values[key], flags)))
			continue
		}
		text, err := flagText(values[key], f.Value.Type() == new(RedisDatabases).Type())
		if err != nil {
			errs = append(errs, usererr.Usagef("config file %s: %s: %w", path, key, err))
			continue
		}
		if f.Changed {
			continue
		}
		if err := flags.Set(key, text); err != nil {
			errs = append(errs, usererr.Usagef("config file %s: %s = %q is not a valid value (%s)", path, key, text, cmp.Or(valueHints[f.Value.Type()], f.Usage)))
		}
	}
	return errs
}

// bareValue returns the whole unquoted value that a syntax error concerns. The parser reports only
// its start, up to the first character that no number has, such as the colon before a port.
func bareValue(text string, err error, start string) string {
	var syntax toml.ParseError
	if !errors.As(err, &syntax) {
		return start
	}
	value := text[min(max(syntax.Position.Start, 0), len(text)):]
	if end := strings.IndexAny(value, " \t\r\n,]#"); end >= 0 {
		value = value[:end]
	}
	if !strings.HasPrefix(value, start) {
		return start
	}
	return value
}

// valueHints says how to write a value of a flag's type.
var valueHints = map[string]string{
	"bool":     "write true or false",
	"duration": `write a duration with a unit, such as "30s" or "24h"`,
	"int":      "write a whole number",
}

// keyHint says what to write in place of an unknown key.
func keyHint(key string, value any, flags *pflag.FlagSet) string {
	if _, isTable := value.(map[string]any); isTable {
		return "the file has no [sections], so put each key at the top level"
	}
	const rule = "the keys are the flags that 'meshkv agent --help' lists, without the leading dashes"
	near := spelling.Nearest(key, configKeys(flags))
	if advice := consul.Replacement(key); advice != "" && !strings.EqualFold(near, strings.ReplaceAll(key, "_", "-")) {
		return "that is a Consul setting: " + advice + "; " + rule
	}
	if near != "" {
		return fmt.Sprintf("did you mean %q?", near)
	}
	return rule
}

// IsSetting reports whether a flag may appear in the configuration file. The other
// flags control the command itself.
func IsSetting(flag string) bool {
	return flag != "config" && flag != "check" && flag != "help" && flag != "output"
}

// configKeys returns the keys that a configuration file may contain.
func configKeys(flags *pflag.FlagSet) []string {
	var keys []string
	flags.VisitAll(func(f *pflag.Flag) {
		if IsSetting(f.Name) {
			keys = append(keys, f.Name)
		}
	})
	return keys
}

// flagText converts a TOML value into its command-line form. If numbers is true, a list may
// contain integers.
func flagText(v any, numbers bool) (string, error) {
	switch v := v.(type) {
	case string:
		return v, nil
	case bool:
		return strconv.FormatBool(v), nil
	case int64:
		return strconv.FormatInt(v, 10), nil
	case []any:
		parts := make([]string, 0, len(v))
		for _, item := range v {
			s, ok := item.(string)
			if n, isInteger := item.(int64); isInteger && numbers {
				s = strconv.FormatInt(n, 10)
			} else if !ok {
				return "", errors.New("a list may contain only strings")
			}
			parts = append(parts, s)
		}
		return strings.Join(parts, ","), nil
	}
	return "", fmt.Errorf("a value of type %T is not supported; use a string, integer, boolean or list of strings", v)
}

// tomlValue converts a flag's string value into a TOML string or array of strings.
func tomlValue(text string) string {
	inner, list := strings.CutPrefix(text, "[")
	inner, ends := strings.CutSuffix(inner, "]")
	if !list || !ends {
		return strconv.Quote(text)
	}
	var items []string
	for item := range strings.SplitSeq(inner, ",") {
		if item != "" {
			items = append(items, strconv.Quote(item))
		}
	}
	return "[" + strings.Join(items, ", ") + "]"
}
